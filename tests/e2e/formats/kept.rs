//! The files of one release in `tests/released/<commit>/data`.
//!
//! | file | content |
//! |---|---|
//! | `single.tar.gz` | the directory of a single member after `kill -9` |
//! | `replay.tar.gz` | the same with the `state/` of an earlier moment, as after a power cut: the last writes are only in the log |
//! | `three.tar.gz` | three members after `kill -9` of all; not for a release without clusters |
//! | `single.txt`, `three.txt` | the release's responses before it was killed |
//! | `users.*`, `three-users.*` | one member and three with auth enabled (`users.rs`); not for a release without users |
//! | `standby*`, `changed-sites*`, `moved-from-etcd.*` | a standby, and clusters after a take-over (`standby.rs`); not for a release without a standby |

use std::path::{Path, PathBuf};
use std::process::Command;

use metastore_tests::checkout;
use metastore_tests::lock::Lock;
use tempfile::TempDir;

/// The stores of the three members name these URLs, so every run must use them. The ports are below
/// those of other tests.
const PEERS: [&str; 3] =
    ["m0=http://127.0.0.1:11381", "m1=http://127.0.0.1:11382", "m2=http://127.0.0.1:11383"];

#[derive(Debug)]
pub(crate) struct Release {
    path: PathBuf,
}

fn root() -> PathBuf {
    checkout::path("tests/released")
}

impl Release {
    pub(crate) fn of(commit: &str) -> Self {
        Self { path: root().join(commit).join("data") }
    }

    /// The releases that have this archive. There is at least one.
    pub(crate) fn all_with(name: &str) -> Vec<Self> {
        let commits = std::fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().file_name());
        let all = commits.map(|commit| Self::of(&commit.to_string_lossy()));
        let found: Vec<_> = all.filter(|release| release.archive(name).exists()).collect();
        assert!(!found.is_empty(), "no release has the directory {name}");
        found
    }

    fn archive(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.tar.gz"))
    }

    pub(crate) fn unpack(&self, name: &str, to: &Path) {
        std::fs::create_dir_all(to).unwrap();
        let mut tar = Command::new("tar");
        run(tar.args(["--no-same-owner", "-xzf"]).arg(self.archive(name)).arg("-C").arg(to));
    }

    pub(crate) fn unpacked(&self, name: &str) -> TempDir {
        let dir = temporary();
        self.unpack(name, dir.path());
        dir
    }

    /// Leaves out what is not data. RocksDB's files `LOG` name paths of the machine.
    pub(crate) fn pack(&self, name: &str, from: &Path) {
        std::fs::create_dir_all(&self.path).unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0"]);
        tar.args(["--exclude=LOG", "--exclude=LOG.old.*", "--exclude=admin.sock"]);
        run(tar
            .args(["-I", "gzip -9n", "-cf"])
            .arg(self.archive(name))
            .arg("-C")
            .arg(from)
            .arg("."));
    }

    pub(crate) fn responses(&self, name: &str) -> String {
        std::fs::read_to_string(self.path.join(format!("{name}.txt"))).unwrap()
    }

    pub(crate) fn keep_responses(&self, name: &str, responses: &str) {
        std::fs::write(self.path.join(format!("{name}.txt")), responses).unwrap();
    }
}

/// The list of the three members, and a lock that keeps other runs from their ports.
pub(crate) fn reserve_peers() -> (Vec<String>, Lock) {
    (PEERS.map(str::to_owned).into(), Lock::take("released-peers"))
}

/// The same members with host names, as in the sample `three` from 2624985 on.
pub(crate) fn with_host_names(list: &[String]) -> Vec<String> {
    list.iter().map(|member| member.replace("127.0.0.1", "localhost")).collect()
}

pub(crate) fn temporary() -> TempDir {
    tempfile::Builder::new().prefix("ms-").tempdir().unwrap()
}

pub(crate) fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The storage format that a directory says it has.
pub(crate) fn format_of(data: &Path) -> u64 {
    let sealed: serde_json::Value =
        serde_json::from_slice(&std::fs::read(data.join("IDENTITY")).unwrap()).unwrap();
    sealed["identity"]["format"].as_u64().unwrap()
}
