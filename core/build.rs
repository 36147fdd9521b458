//! Provides RocksDB and its C++ library to the linker (docs/design/build.md#rocksdb).

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The value that `.cargo/config.toml` gives `ROCKSDB_LIB_DIR`, relative to the root of the
/// checkout.
const DEFAULT_LIB_DIR: &str = "target/rocksdb";
const LIBSTDCXX: &str = "libstdc++.a";

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    for variable in ["CXX", "ROCKSDB_LIB_DIR", "ROCKSDB_STATIC"] {
        println!("cargo::rerun-if-env-changed={variable}");
    }
    // Without this variable, `librocksdb-sys` compiles RocksDB itself. That happens with `cargo
    // install --git`, which does not read `.cargo/config.toml`.
    let Some(directory) = env::var_os("ROCKSDB_LIB_DIR").map(PathBuf::from) else {
        return link_libstdcxx_statically();
    };
    // A build script runs in the directory of its crate.
    let root = fs::canonicalize("..")?;
    if directory == root.join(DEFAULT_LIB_DIR) {
        choose_rocksdb(&root)?;
        println!("cargo::rerun-if-changed={}", directory.display());
    }
    // With this variable, `librocksdb-sys` links the static archive of RocksDB by itself.
    if env::var_os("ROCKSDB_STATIC").is_some() {
        return link_libstdcxx_statically();
    }
    let shared = directory.join("librocksdb.so");
    if shared.exists() {
        return link_shared(&shared);
    }
    println!("cargo::rerun-if-changed={}", directory.join("librocksdb.a").display());
    // `librocksdb-sys` puts the archive after all crates on the linker's command line, where GNU ld
    // would not resolve its references to lz4. The archive is therefore also named here.
    println!("cargo::rustc-link-lib=static:-bundle=rocksdb");
    link_libstdcxx_statically()
}

/// Runs the script that puts a symbolic link to a RocksDB library into [`DEFAULT_LIB_DIR`]. The
/// script first downloads or compiles the library if necessary.
fn choose_rocksdb(root: &Path) -> Result<()> {
    let mut script = Command::new(root.join(".ci/choose-rocksdb"));
    // A release must also run on other machines, so `--own` excludes conda-forge's shared library.
    if env::var("PROFILE")? == "release" {
        script.arg("--own");
    }
    if !script.status()?.success() {
        return Err(".ci/choose-rocksdb has failed; see its messages above".into());
    }
    Ok(())
}

/// Links against the shared RocksDB library at `link`, and records its directory as the rpath.
fn link_shared(link: &Path) -> Result<()> {
    let library = fs::canonicalize(link)?;
    let directory = library.parent().ok_or("a library is in a directory")?;
    println!("cargo::warning=core needs {} when it runs", library.display());
    println!("cargo::rerun-if-changed={}", link.display());
    println!("cargo::rerun-if-changed={}", library.display());
    // The library may bring its own libstdc++, which is newer than the one that the linker sees.
    let argument = format!("-Wl,--allow-shlib-undefined,-rpath,{}", directory.display());
    println!("cargo::rustc-link-arg={argument}");
    // Cargo applies a link argument only to this package, so it is exported for `migrate/build.rs`.
    println!("cargo::metadata=link_arg={argument}");
    Ok(())
}

/// Links the C++ library into the program, so that a host needs no libstdc++.
///
/// `librocksdb-sys` asks for `-lstdc++`, and the linker uses the first directory that contains
/// either the static or the shared library. This function therefore adds a search directory that
/// contains only the static library.
fn link_libstdcxx_statically() -> Result<()> {
    // Without the archive the program needs the shared library, and `make dist` refuses it.
    if let Some(archive) = find_libstdcxx_archive() {
        let out = PathBuf::from(env::var("OUT_DIR")?);
        fs::write(out.join(LIBSTDCXX), fs::read(&archive)?)?;
        println!("cargo::rerun-if-changed={}", archive.display());
        println!("cargo::rustc-link-search=native={}", out.display());
    }
    Ok(())
}

/// Asks the C++ compiler for the path of its static libstdc++. Returns `None` on any failure.
fn find_libstdcxx_archive() -> Option<PathBuf> {
    // In a cross build, the library of the default compiler is for another machine.
    let is_native = env::var_os("HOST") == env::var_os("TARGET");
    let compiler = env::var_os("CXX").or_else(|| is_native.then(|| "c++".into()))?;
    let output =
        Command::new(compiler).arg(format!("-print-file-name={LIBSTDCXX}")).output().ok()?;
    let path = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim());
    // A compiler that lacks the file prints the bare name.
    path.is_absolute().then_some(path)
}
