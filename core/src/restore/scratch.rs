//! The directory in which a source becomes a store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use metastore_domain::Fault;

use super::progress::{Progress, Stage};
use crate::store::Store;
use crate::store::directory::Name;
use crate::store::engine::rocks::RocksEngine;

const CACHE_BYTES: usize = 64 << 20;

#[derive(Clone, Copy)]
pub(super) struct Scratch<'s> {
    /// It exists, and is empty at first.
    pub path: &'s Path,
    pub progress: &'s dyn Fn(Progress),
}

impl Scratch<'_> {
    pub(super) fn state(&self) -> PathBuf {
        self.path.join(Name::State)
    }

    pub(super) fn open(&self, is_new: bool) -> Result<Store, Fault> {
        Ok(Store::new(Arc::new(RocksEngine::open(&self.state(), is_new, CACHE_BYTES)?)))
    }

    pub(super) fn report(&self, stage: Stage, done: u64, total: u64) {
        (self.progress)(Progress { stage, done, total });
    }
}

/// A file of the source cannot be read. `io_fault` would advise on the data directory.
pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> Fault {
    let what = format!("{}: cannot read: {error}", path.display());
    match error.kind() {
        std::io::ErrorKind::NotFound => Fault::corrupt(format!("{what}; check the source's path")),
        std::io::ErrorKind::PermissionDenied => {
            Fault::unusable(format!("{what}; let this user read the source"))
        }
        _ => Fault::disk(format!("{what}; check the disk")),
    }
}

/// Opens a file that its program locks while it runs, and holds a lock that keeps it from starting.
pub(super) fn open_stopped(path: &Path, program: &str) -> Result<std::fs::File, Fault> {
    let file = std::fs::File::open(path).map_err(|error| unreadable(path, &error))?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockShared) {
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Fault::in_use(format!(
            "{}: {program} is running with this file; stop it, or use `etcdctl snapshot save`",
            path.display()
        ))),
        locked => locked.map(|()| file).map_err(|error| unreadable(path, &error.into())),
    }
}
