//! Links the C++ library of RocksDB into the program, so that a host needs no libstdc++.
//!
//! `librocksdb-sys` asks for `-lstdc++`, and the linker takes it from the first directory that has
//! one of either kind. So this script names a directory that has only the static one. Every profile
//! links this way, and the tests run what is released.

use std::error::Error;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

const ARCHIVE: &str = "libstdc++.a";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=CXX");
    // Without the archive the program needs the shared library, and `make dist` refuses it.
    if let Some(archive) = compilers_archive() {
        let out = PathBuf::from(env::var("OUT_DIR")?);
        fs::write(out.join(ARCHIVE), fs::read(&archive)?)?;
        println!("cargo:rerun-if-changed={}", archive.display());
        println!("cargo:rustc-link-search=native={}", out.display());
    }
    Ok(())
}

fn compilers_archive() -> Option<PathBuf> {
    // In a cross build, this compiler's library is for another machine.
    if env::var_os("HOST") != env::var_os("TARGET") {
        return None;
    }
    let compiler = env::var_os("CXX").unwrap_or_else(|| "c++".into());
    let output = Command::new(compiler).arg(format!("-print-file-name={ARCHIVE}")).output().ok()?;
    let path = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim());
    // A compiler that lacks the file prints the bare name.
    path.is_absolute().then_some(path)
}
