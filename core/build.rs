//! Provides RocksDB and its C++ library to the linker (docs/design/build.md#rocksdb).

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The value of `ROCKSDB_LIB_DIR` in `.cargo/config.toml`, below the root of the checkout.
const CHOSEN: &str = "target/rocksdb";
const LIBSTDCXX: &str = "libstdc++.a";

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    for variable in ["CXX", "ROCKSDB_LIB_DIR", "ROCKSDB_STATIC"] {
        println!("cargo::rerun-if-env-changed={variable}");
    }
    // `cargo install --git` does not read `.cargo/config.toml`, so `librocksdb-sys` compiles.
    let Some(directory) = env::var_os("ROCKSDB_LIB_DIR").map(PathBuf::from) else {
        return link_libstdcxx_statically();
    };
    // A build script runs in the directory of its crate.
    let root = fs::canonicalize("..")?;
    if directory == root.join(CHOSEN) {
        choose_rocksdb(&root)?;
        println!("cargo::rerun-if-changed={}", directory.display());
    }
    if env::var_os("ROCKSDB_STATIC").is_some() {
        return link_libstdcxx_statically();
    }
    let shared = directory.join("librocksdb.so");
    if shared.exists() {
        return link_shared(&shared);
    }
    println!("cargo::rerun-if-changed={}", directory.join("librocksdb.a").display());
    // `librocksdb-sys` names the archive after all crates, where GNU ld would not find lz4 for it.
    println!("cargo::rustc-link-lib=static:-bundle=rocksdb");
    link_libstdcxx_statically()
}

/// Puts a link to a library into [`CHOSEN`], and first downloads or compiles it if necessary.
fn choose_rocksdb(root: &Path) -> Result<()> {
    let mut script = Command::new(root.join(".ci/choose-rocksdb"));
    // A release must also run on other machines.
    if env::var("PROFILE")? == "release" {
        script.arg("--own");
    }
    if !script.status()?.success() {
        return Err(".ci/choose-rocksdb has failed; see its messages above".into());
    }
    Ok(())
}

fn link_shared(link: &Path) -> Result<()> {
    let library = fs::canonicalize(link)?;
    let directory = library.parent().ok_or("a library is in a directory")?;
    println!("cargo::warning=core needs {} when it runs", library.display());
    println!("cargo::rerun-if-changed={}", link.display());
    println!("cargo::rerun-if-changed={}", library.display());
    // The library may bring its own libstdc++, which is newer than the one that the linker sees.
    let argument = format!("-Wl,--allow-shlib-undefined,-rpath,{}", directory.display());
    println!("cargo::rustc-link-arg={argument}");
    // Cargo applies that only to this package. `migrate/build.rs` repeats it.
    println!("cargo::metadata=link_arg={argument}");
    Ok(())
}

/// Links the C++ library into the program, so that a host needs no libstdc++.
///
/// `librocksdb-sys` asks for `-lstdc++`, and the linker takes it from the first directory that has
/// one of either kind. So this names a directory that has only the static one.
fn link_libstdcxx_statically() -> Result<()> {
    // Without the archive the program needs the shared library, and `make dist` refuses it.
    if let Some(archive) = compilers_archive() {
        let out = PathBuf::from(env::var("OUT_DIR")?);
        fs::write(out.join(LIBSTDCXX), fs::read(&archive)?)?;
        println!("cargo::rerun-if-changed={}", archive.display());
        println!("cargo::rustc-link-search=native={}", out.display());
    }
    Ok(())
}

fn compilers_archive() -> Option<PathBuf> {
    // In a cross build, the library of the default compiler is for another machine.
    let is_native = env::var_os("HOST") == env::var_os("TARGET");
    let compiler = env::var_os("CXX").or_else(|| is_native.then(|| "c++".into()))?;
    let output =
        Command::new(compiler).arg(format!("-print-file-name={LIBSTDCXX}")).output().ok()?;
    let path = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim());
    // A compiler that lacks the file prints the bare name.
    path.is_absolute().then_some(path)
}
