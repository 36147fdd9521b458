//! `.ci/target-dir` with the real cargo, on checkouts of a small program that prints its origin.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use serde_json::Value;
use tempfile::TempDir;

use crate::command::{output_of, repository};

/// The dependency has a build script, and that has dependencies.
const MANIFEST: &str = r#"
[package]
name = "metastore-core"
edition = "2024"

[dependencies]
crc32c = "*"
"#;

/// A directory with checkouts and their cache.
struct Machine(TempDir);

struct Build {
    target: PathBuf,
    compiled: Vec<String>,
    printed: String,
}

impl Machine {
    fn new() -> Self {
        Self(tempfile::Builder::new().prefix("ms checkouts ").tempdir().unwrap())
    }

    /// Its source is older than every build, so cargo would accept any artifact as current.
    fn checkout(&self, name: &str) -> PathBuf {
        let root = self.0.path().join(name);
        fs::create_dir_all(root.join("src")).unwrap();
        // A file that this process has written may be open in another test's child (ETXTBSY).
        let files = [".cargo/config.toml", ".cargo/rustc-wrapper", ".ci/target-dir", "Cargo.lock"];
        output_of(
            Command::new("cp").current_dir(repository()).arg("--parents").args(files).arg(&root),
        );
        fs::write(root.join("Cargo.toml"), MANIFEST).unwrap();
        let main = root.join("src/main.rs");
        fs::write(&main, format!("fn main() {{ crc32c::crc32c(&[]); print!({name:?}) }}")).unwrap();
        File::open(main).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        root
    }

    /// Builds and runs the program. `inherited` is the shell's `CARGO_TARGET_DIR`.
    fn build(&self, root: &Path, inherited: Option<&Path>) -> Build {
        let mut script = Command::new("bash");
        script.arg(root.join(".ci/target-dir")).env("METASTORE_CACHE", self.0.path().join("cache"));
        script.env("CARGO_TARGET_DIR", inherited.unwrap_or(Path::new("")));
        Build::run(root, output_of(&mut script).trim().into())
    }
}

impl Build {
    fn run(root: &Path, target: PathBuf) -> Self {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(root).args(["build", "--offline", "--message-format=json"]);
        cargo.env("CARGO_TARGET_DIR", &target).env("CARGO_BUILD_BUILD_DIR", &target);
        let compiled = output_of(&mut cargo)
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap())
            .filter(|message| message["fresh"] == false)
            .map(|artifact| artifact["target"]["name"].as_str().unwrap().to_owned())
            .collect();
        let printed = output_of(&mut Command::new(target.join("debug/metastore-core")));
        Self { target, compiled, printed }
    }
}

#[test]
fn a_second_checkout_compiles_only_its_own_crates() {
    let machine = Machine::new();
    let [first, second] = ["first", "second"].map(|name| machine.checkout(name));
    assert!(machine.build(&first, None).compiled.contains(&"crc32c".to_owned()));
    let built = machine.build(&second, None);
    assert_eq!(built.compiled, ["metastore-core"]);
    assert_eq!(built.printed, "second");

    let again = machine.build(&first, None);
    assert_eq!((again.compiled.len(), again.printed.as_str()), (0, "first"));
    fs::remove_dir_all(again.target).unwrap();
    assert_eq!(machine.build(&second, None).compiled, [""; 0]);
}

#[test]
fn make_and_plain_cargo_share_one_build() {
    let machine = Machine::new();
    let root = machine.checkout("only");
    assert!(!Build::run(&root, root.join("target")).compiled.is_empty());
    assert_eq!(machine.build(&root, None).compiled, [""; 0]);
}

#[test]
fn the_target_directory_of_another_checkout_is_not_used() {
    let machine = Machine::new();
    let [first, second] = ["first", "second"].map(|name| machine.checkout(name));
    for chosen in [None, Some(machine.0.path().join("chosen"))] {
        let target = machine.build(&first, chosen.as_deref()).target;
        assert!(chosen.is_none_or(|chosen| chosen == target));
        let built = machine.build(&second, Some(&target));
        assert_ne!(built.target, target);
        assert_eq!(built.printed, "second");
    }
}

#[test]
fn a_checkout_that_is_moved_to_the_path_of_another_compiles_its_own_crates() {
    let machine = Machine::new();
    let [first, second] = ["first", "second"].map(|name| machine.checkout(name));
    let outside = machine.0.path().join("outside");
    machine.build(&first, Some(&outside));
    fs::remove_dir_all(&first).unwrap();
    fs::rename(second, &first).unwrap();
    let built = machine.build(&first, Some(&outside));
    assert_eq!(built.compiled, ["metastore-core"]);
    assert_eq!(built.printed, "second");
}

#[test]
fn plain_cargo_in_another_checkout_does_not_change_what_this_one_runs() {
    let machine = Machine::new();
    let [first, second] = ["first", "second"].map(|name| machine.checkout(name));
    let target = machine.build(&first, None).target;
    assert_eq!(Build::run(&second, target).printed, "second");
    assert_eq!(machine.build(&first, None).printed, "first");
}
