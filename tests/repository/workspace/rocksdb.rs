//! Which library `.ci/choose-rocksdb` takes. The installer and the compiler are stand-ins;
//! `make test-newcomer` uses the real ones.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::command::{output_of, repository};

const COMPILER: &str = r#"
[ "$1" = --where ] || { mkdir -p "$METASTORE_CACHE/own"; touch "$METASTORE_CACHE/own/librocksdb.a"; }
echo "$METASTORE_CACHE/own"
"#;
const INSTALLER: &str = r#"
while [ "$1" != --prefix ]; do shift; done
mkdir -p "$2/lib"
echo "$*" >"$2/lib/librocksdb.so"
"#;

/// A checkout with an empty cache, whose PATH has no installer.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::Builder::new().prefix("ms rocksdb ").tempdir().unwrap());
        let files = [".ci/choose-rocksdb", ".ci/conda", "Cargo.lock"];
        let mut copy = Command::new("cp");
        output_of(copy.current_dir(repository()).arg("--parents").args(files).arg(machine.root()));
        machine.script(".ci/rocksdb", COMPILER);
        let tools = "bash sh cut dirname flock ln mkdir realpath rm sed sha256sum touch uname";
        machine.shell(r#"mkdir bin; for it in $1; do ln -s "$(type -P $it)" bin; done"#, &[tools]);
        machine
    }

    fn root(&self) -> PathBuf {
        self.0.path().canonicalize().unwrap()
    }

    fn shell(&self, script: &str, arguments: &[&str]) {
        let mut bash = Command::new("bash");
        output_of(bash.current_dir(self.root()).args(["-euc", script, "bash"]).args(arguments));
    }

    /// A file that this process has written may be open in another test's child (ETXTBSY).
    fn script(&self, path: &str, text: &str) {
        self.shell(r#"printf '#!/bin/sh\n%s' "$2" >"$1"; chmod +x "$1""#, &[path, text]);
    }

    fn run(&self, arguments: &[&str], directory: Option<&Path>) -> Output {
        let mut command = Command::new(self.root().join(".ci/choose-rocksdb"));
        command.env_clear().env("PATH", self.root().join("bin"));
        command.env("METASTORE_CACHE", self.root().join("cache"));
        command.envs(directory.map(|it| ("ROCKSDB_LIB_DIR", it))).args(arguments).output().unwrap()
    }

    /// What the script says, if it succeeds.
    fn choose(&self, arguments: &[&str], directory: Option<&Path>) -> String {
        let output = self.run(arguments, directory);
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{said}");
        said
    }

    /// The names of the libraries that the linker would find.
    fn linked(&self) -> Vec<String> {
        let links = fs::read_dir(self.root().join("target/rocksdb")).into_iter().flatten();
        let links = links.map(Result::unwrap).filter(|it| it.path().exists());
        links.map(|it| it.file_name().into_string().unwrap()).collect()
    }
}

#[test]
fn micromamba_or_conda_installs_the_version_of_the_bindings() {
    for installer in ["bin/micromamba", "bin/conda"] {
        let machine = Machine::new();
        machine.script(installer, INSTALLER);
        assert!(machine.choose(&[], None).contains("using conda-forge's shared library 11.8.1"));
        assert_eq!(machine.linked(), ["librocksdb.so"]);
        let asked = fs::read_to_string(machine.root().join("target/rocksdb/librocksdb.so"));
        assert!(asked.unwrap().contains("--channel conda-forge rocksdb=11.8.1="));
    }
}

#[test]
fn a_release_compiles_the_archive_and_later_builds_prefer_it() {
    let machine = Machine::new();
    machine.script("bin/micromamba", INSTALLER);
    machine.choose(&[], None);
    for arguments in [&["--own"][..], &[]] {
        assert!(machine.choose(arguments, None).contains("using the archive"));
        assert_eq!(machine.linked(), ["librocksdb.a"]);
    }
}

#[test]
fn the_archive_is_compiled_if_the_installer_is_missing_or_fails() {
    for (installer, reason) in
        [("bin/other", "with micromamba or conda"), ("bin/micromamba", "could not be installed")]
    {
        let machine = Machine::new();
        machine.script(installer, "exit 3");
        let said = machine.choose(&[], None);
        assert!(said.contains(reason) && said.contains("using the archive"), "{said}");
        assert_eq!(machine.linked(), ["librocksdb.a"]);
    }
}

#[test]
fn a_deleted_cache_is_filled_again() {
    let machine = Machine::new();
    machine.script("bin/micromamba", INSTALLER);
    machine.choose(&[], None);
    fs::remove_dir_all(machine.root().join("cache")).unwrap();
    // Cargo passes the value of .cargo/config.toml to build scripts and tests.
    machine.choose(&[], Some(&machine.root().join("target/rocksdb")));
    assert_eq!(machine.linked(), ["librocksdb.so"]);
}

#[test]
fn the_directory_of_the_user_wins_and_must_contain_a_library() {
    let machine = Machine::new();
    machine.choose(&[], None);
    let directory = machine.root().join("mine");
    fs::create_dir(&directory).unwrap();
    assert!(!machine.run(&[], Some(&directory)).status.success());
    fs::write(directory.join("librocksdb.so"), "").unwrap();
    for wrong in ["", "mine"] {
        let refused = machine.run(&[], Some(Path::new(wrong)));
        assert!(!refused.status.success());
        assert!(String::from_utf8_lossy(&refused.stderr).contains("correct the variable"));
    }
    assert!(machine.choose(&[], Some(&directory)).contains("using the library in ROCKSDB_LIB_DIR"));
}
