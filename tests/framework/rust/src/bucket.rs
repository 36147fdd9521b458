//! A directory as the object store of backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use metastore_backups::{Location, Repository, Span};
use tempfile::TempDir;

use crate::etcd::site::text;
use crate::eventually::eventually;
use crate::member::{Core, Sidecar};

/// The longest wait for the sidecar, which may have to take over from another one.
pub const LIMIT: Duration = Duration::from_secs(120);

/// All files below a directory, in the order of their paths. Files may come and go meanwhile.
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let below = |path: PathBuf| if path.is_dir() { files_below(&path) } else { vec![path] };
    let mut files: Vec<_> = entries.flat_map(below).collect();
    files.sort();
    files
}

/// An object store in a directory.
pub struct Bucket {
    pub url: String,
    parent: TempDir,
}

impl Bucket {
    /// It is `backups` in a directory of its own.
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Self {
        let parent = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
        let bucket = Self { url: format!("file://{}/backups", text(parent.path())), parent };
        std::fs::create_dir(bucket.path()).unwrap();
        bucket
    }

    pub fn path(&self) -> PathBuf {
        self.parent.path().join("backups")
    }

    pub fn files(&self) -> Vec<PathBuf> {
        files_below(&self.path())
    }

    /// The files in the folders of this name.
    pub fn files_in(&self, folder: &str) -> Vec<PathBuf> {
        let is_in = |file: &PathBuf| {
            file.strip_prefix(self.path()).unwrap().iter().any(|part| part == folder)
        };
        // An upload has a `#` in its name until it is complete.
        self.files().into_iter().filter(is_in).filter(|file| !text(file).contains('#')).collect()
    }

    /// A sidecar that stores the log each second. It makes the first backup at once.
    pub async fn sidecar(&self, core: &Core, more: &[(&str, &str)]) -> Sidecar {
        let own = [("METASTORE_BACKUP_URL", &*self.url), ("METASTORE_BACKUP_LOG_INTERVAL", "1s")];
        Sidecar::start(core, &[&own, more].concat()).await
    }

    /// The moments that the only cluster has stored; none before its first backup.
    pub async fn spans(&self) -> Vec<Span> {
        let location = Location::parse(&self.url).unwrap();
        let read = move || Repository::open(&location)?.only_archive()?.catalog();
        let catalog = tokio::task::spawn_blocking(read).await.unwrap();
        catalog.map(|it| it.spans()).unwrap_or_default()
    }

    /// Waits until a backup or the stored log has this revision.
    pub async fn has(&self, revision: i64) {
        eventually(&format!("revision {revision} is stored"), LIMIT, async || {
            tokio::time::sleep(Duration::from_millis(50)).await;
            self.spans().await.iter().any(|span| span.last_revision >= revision).then_some(())
        })
        .await;
    }

    /// Every call fails from now on: a file is where the directory was.
    pub fn go_away(&self) {
        let stray = self.path();
        std::fs::rename(self.path(), self.parent.path().join("away")).unwrap();
        // An upload may create the directory again.
        while std::fs::write(&stray, "").is_err() {
            std::fs::remove_dir_all(&stray).ok();
        }
    }

    pub fn come_back(&self) {
        std::fs::remove_file(self.path()).unwrap();
        while std::fs::rename(self.parent.path().join("away"), self.path()).is_err() {
            std::fs::remove_dir_all(self.path()).ok();
        }
    }
}
