//! Runs `metastore-core restore` and `export`, and makes their sources.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use tempfile::TempDir;

use super::programs::{Etcd, Programs, build, run};
use crate::data::Values;
use crate::member::{Core, Process, core_binary};

pub const MOVE: &[&str] = &["--bump-revision", "0"];

/// A temporary directory, and the programs of etcd.
pub struct Site {
    pub programs: Programs,
    dir: TempDir,
}

#[derive(Debug)]
pub struct Ended {
    pub code: Option<i32>,
    pub output: String,
}

impl Ended {
    pub async fn of(mut process: Process) -> Self {
        Self { code: process.ended().await.code(), output: process.output() }
    }

    #[track_caller]
    pub fn assert(&self, code: i32, text: &str) {
        assert!(
            self.code == Some(code) && self.output.contains(text),
            "{code}, {text:?}: {self:?}"
        );
    }
}

impl Site {
    pub fn new() -> Option<Self> {
        Self::of("etcd")
    }

    /// With another version of etcd, as [`Programs::of`] names it.
    pub fn of(tools: &str) -> Option<Self> {
        Some(Self { programs: Programs::of(tools)?, dir: tempfile::tempdir().unwrap() })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts etcd on the directory `etcd`.
    pub async fn etcd(&self) -> Etcd {
        self.programs.start(&self.path("etcd")).await
    }

    /// Starts etcd as the member at `index` of the `name=url` pairs, in a directory of that name.
    /// Does not wait until it serves at `url`. Spaces separate the flags in `more`.
    pub fn launch_member(&self, peers: &[String], index: usize, url: &str, more: &str) -> Process {
        let (name, peer) = peers[index].split_once('=').unwrap();
        let flags = format!(
            "--name={name} --initial-cluster={} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --listen-client-urls={url} \
             --advertise-client-urls={url} {more}",
            peers.join(",")
        );
        self.programs.launch_with(&self.path(name), flags.split_whitespace().map(str::to_owned))
    }

    pub async fn save(&self, etcd: &Etcd) -> PathBuf {
        let file = self.path("saved.db");
        self.programs.save(&etcd.url, "", &file).await;
        file
    }

    /// A snapshot with `count` keys below `k/`.
    pub async fn snapshot(&self, count: usize, value_bytes: usize) -> PathBuf {
        let etcd = self.etcd().await;
        Values::of(value_bytes).fill(&etcd.client(), "k", 0..count, |_| 0).await;
        self.save(&etcd).await
    }

    /// Starts `metastore-core` with these arguments.
    pub fn launch(&self, arguments: &[&str]) -> Process {
        let output = self.path(&format!("output-{}", rand::random::<u64>()));
        Process::start_with(&core_binary(), arguments, &output, &[])
    }

    pub async fn core(&self, arguments: &[&str]) -> Ended {
        Ended::of(self.launch(arguments)).await
    }

    pub async fn restore(&self, source: &Path, target: &Path, more: &[&str]) -> Ended {
        self.core(&[&["restore", text(source), "--data-dir", text(target)], more].concat()).await
    }

    /// Restores into a new directory, and starts core there.
    pub async fn serve(&self, source: &Path, more: &[&str]) -> Core {
        let target = self.path(&format!("data-{}", rand::random::<u32>()));
        self.restore(source, &target, more).await.assert(0, "restored");
        let mut core = Core::launch_on(&target, &[]);
        core.ready().await;
        core
    }

    /// Panics unless the restore ends with this code and text, and has written nothing.
    pub async fn assert_refused(&self, source: &Path, more: &[&str], code: i32, text: &str) {
        let target = self.path("refused");
        self.restore(source, &target, more).await.assert(code, text);
        assert!(!target.exists(), "{:?}", files_below(&target).keys());
    }

    /// A copy of a database that bbolt has written with this page size and these changes.
    pub async fn rewrite(&self, from: &Path, page_size: u32, changes: &[Change<'_>]) -> PathBuf {
        let hex = |bytes: &[u8]| bytes.iter().map(|it| format!("{it:02x}")).collect::<String>();
        let to = self.path(&format!("rewritten-{}.db", rand::random::<u32>()));
        let mut arguments =
            vec![text(from).to_owned(), text(&to).to_owned(), page_size.to_string()];
        arguments.extend(changes.iter().map(|(bucket, key, value)| match value {
            Some(value) => format!("{bucket}:{}:{}", hex(key), hex(value)),
            None => format!("{bucket}:{}", hex(key)),
        }));
        let arguments: Vec<_> = arguments.iter().map(|it| it as _).collect();
        run(&build("bbolt").unwrap().join("bbolt-rewrite"), &arguments).await;
        to
    }
}

/// Bucket, key, and the new value; `None` deletes the row.
pub type Change<'c> = (&'c str, &'c [u8], Option<&'c [u8]>);

/// Makes a snapshot of a database, by adding the hash.
pub fn with_hash(file: PathBuf) -> PathBuf {
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, [&bytes, digest(&SHA256, &bytes).as_ref()].concat()).unwrap();
    file
}

pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A checksum of each file, with the time of its last change.
pub fn files_below(path: &Path) -> BTreeMap<PathBuf, (u32, std::time::SystemTime)> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(path).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let about = entry.metadata().unwrap();
        if about.is_dir() {
            files.extend(files_below(&path));
        }
        let sum = if about.is_file() { crc32c::crc32c(&fs::read(&path).unwrap()) } else { 0 };
        files.insert(path, (sum, about.modified().unwrap()));
    }
    files
}
