//! Runs the programs as commands, such as `restore`.

use std::path::Path;

use tempfile::TempDir;

use crate::bucket::LIMIT;
pub use crate::etcd::site::text;
use crate::eventually::eventually;
use crate::member::{Core, Process, core_binary};

/// Passwords are hashed quickly.
pub const CHEAP_LOGINS: (&str, &str) = ("METASTORE_BCRYPT_COST", "4");

pub fn temporary() -> TempDir {
    tempfile::Builder::new().prefix("ms-").tempdir().unwrap()
}

/// How a command has ended.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    /// Standard output and standard error.
    pub output: String,
}

impl Ran {
    #[track_caller]
    pub fn succeeded(self) -> String {
        assert_eq!(self.code, 0, "{}", self.output);
        self.output
    }

    #[track_caller]
    pub fn assert_refused(&self, code: i32, parts: &[&str]) {
        let has_all = parts.iter().all(|part| self.output.contains(part));
        assert!(self.code == code && has_all, "not {code} with {parts:?}: {self:?}");
    }
}

/// Runs a program to its end.
pub async fn run(program: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Ran {
    let dir = temporary();
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let variables: Vec<_> = variables.iter().map(owned).collect();
    let mut process = Process::start_with(program, arguments, &dir.path().join("out"), &variables);
    let status = eventually("the command ends", LIMIT, async || process.has_ended()).await;
    Ran { code: status.code().expect("no signal has ended it"), output: process.output() }
}

/// A member that serves what a restore has made.
pub struct Restored {
    pub core: Core,
    /// What the command has printed.
    pub output: String,
    _directory: TempDir,
}

/// Restores without a bump of the revision, and starts the member.
pub async fn restore(source: &str, more: &[&str], variables: &[(&str, &str)]) -> Restored {
    let directory = temporary();
    let data = directory.path().join("data");
    let arguments = ["restore", source, "--data-dir", text(&data), "--bump-revision", "0"];
    let output = run(&core_binary(), &[&arguments, more].concat(), variables).await.succeeded();
    let mut core = Core::launch_on(&data, &[CHEAP_LOGINS]);
    core.ready().await;
    Restored { core, output, _directory: directory }
}
