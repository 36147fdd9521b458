//! Finds the programs under test, and compiles them if the caller has named none.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::{checkout, suite};

pub fn core_binary() -> PathBuf {
    binary("METASTORE_CORE_BIN", "metastore-core")
}

pub fn sidecar_binary() -> PathBuf {
    binary("METASTORE_SIDECAR_BIN", "metastore-sidecar")
}

/// The core of a released commit, which the Makefile has built.
pub fn released_binary() -> PathBuf {
    let path = std::env::var_os("METASTORE_TESTS_BEFORE");
    path.expect("METASTORE_TESTS_BEFORE names the core of a released commit").into()
}

/// Compiles the file `name`, which contains `source`, into a library for `LD_PRELOAD`.
pub fn shared_library(compiler: &[&str], name: &str, source: &str) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(name), source).unwrap();
    let library = dir.path().join("library.so");
    let mut command = Command::new(compiler[0]);
    command.args(&compiler[1..]).arg("-o").arg(&library).arg(dir.path().join(name));
    assert!(command.status().unwrap().success(), "{} cannot compile {name}", compiler[0]);
    std::fs::read(library).unwrap()
}

fn binary(variable: &str, name: &str) -> PathBuf {
    static COMPILED: LazyLock<Option<PathBuf>> = LazyLock::new(compile);
    if let Some(path) = std::env::var_os(variable) {
        return path.into();
    }
    COMPILED.as_ref().expect("the programs do not compile; see cargo's messages above").join(name)
}

/// `cargo test` does not build the programs of other packages, so those on the disk may be stale.
/// Both are compiled at once, so that no test waits for the compiler while its core runs.
fn compile() -> Option<PathBuf> {
    let script =
        r#". tests/framework/scripts/build.sh; OPTIMISED=$(optimised_for "$1") exec .ci/programs"#;
    let mut command = Command::new("bash");
    command.args(["-euc", script, "bash", &suite::name()]);
    command.current_dir(checkout::root());
    // These describe the test's package. A build script that reads one would run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    let output = command.stderr(Stdio::inherit()).output().expect("bash runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().into())
}
