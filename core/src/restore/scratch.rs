//! The working directories of a restore, and helpers for reading the files of its source.

use std::fs::{DirBuilder, DirEntry, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use metastore_domain::Fault;

use super::progress::{Progress, Stage};
use crate::disk::directories::remove_if_exists;
use crate::store::Store;
use crate::store::directory::Name;
use crate::store::engine::rocks::{OpenMode, RocksEngine};

const CACHE_BYTES: usize = 64 << 20;

/// The directory in which a source is converted into a store, and the callback for progress.
#[derive(Clone, Copy)]
pub(super) struct Scratch<'s> {
    /// The directory exists, and is empty at first.
    pub path: &'s Path,
    pub progress: &'s dyn Fn(Progress),
}

impl Scratch<'_> {
    pub(super) fn state(&self) -> PathBuf {
        self.path.join(Name::State)
    }

    pub(super) fn create_store(&self) -> Result<Store, Fault> {
        Ok(Store::new(Arc::new(RocksEngine::open(&self.state(), OpenMode::Create, CACHE_BYTES)?)))
    }

    pub(super) fn open_store(&self) -> Result<Store, Fault> {
        Ok(Store::new(Arc::new(RocksEngine::open(&self.state(), OpenMode::Existing, CACHE_BYTES)?)))
    }

    pub(super) fn report(&self, stage: Stage, done: u64, total: u64) {
        (self.progress)(Progress { stage, done, total });
    }
}

/// Builds the fault for a file of the source that cannot be read. `io_fault` is unsuitable here,
/// because its advice is about the data directory.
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

/// Opens a file that `program` locks while it runs, and fails if the program is running. The
/// returned file holds a shared lock, which keeps the program from starting.
pub(super) fn open_stopped(path: &Path, program: &str) -> Result<File, Fault> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockShared) {
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Fault::in_use(format!(
            "{}: {program} is running with this file; stop it, or use `etcdctl snapshot save`",
            path.display()
        ))),
        locked => locked.map(|()| file).map_err(|error| unreadable(path, &error.into())),
    }
}

/// The private directory in which `verify` and `inspect` keep their copy of a store. It is locked
/// while it is in use.
#[derive(Debug)]
pub struct Temporary {
    pub path: PathBuf,
    _lock: File,
}

impl Temporary {
    /// Creates a directory in `parent` whose name is `prefix` and a random number. It first removes
    /// such directories that killed runs of this user have left, because they may contain decrypted
    /// data.
    pub(super) fn new(parent: &Path, prefix: &str) -> Result<Self, Fault> {
        remove_abandoned(parent, prefix)?;

        let path = parent.join(format!("{prefix}{:x}", rand::random::<u64>()));
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        let handle = created.and_then(|()| File::open(&path)).map_err(|error| {
            Fault::unusable(format!(
                "{}: cannot create a directory in it: {error}; name another one with --scratch",
                parent.display()
            ))
        })?;
        // A failure is harmless. If the file system cannot lock directories, another run cannot get
        // the lock either, and so does not remove this directory.
        drop(handle.try_lock());
        Ok(Self { path, _lock: handle })
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        drop(remove_if_exists(&self.path));
    }
}

/// Removes the temporary directories in `parent` that belong to this user and are not in use.
/// Entries that cannot be read are skipped.
fn remove_abandoned(parent: &Path, prefix: &str) -> Result<(), Fault> {
    let Ok(entries) = std::fs::read_dir(parent) else { return Ok(()) };
    for entry in entries.flatten() {
        if !is_own_temporary(&entry, prefix) {
            continue;
        }
        let path = entry.path();
        // An empty directory may belong to a run that has not locked it yet.
        let has_files = path.read_dir().is_ok_and(|mut files| files.next().is_some());
        if !has_files {
            continue;
        }
        // The directory is abandoned if no process holds its lock. The lock is kept during the
        // removal.
        let Ok(handle) = File::open(&path) else { continue };
        if handle.try_lock().is_ok() {
            remove_if_exists(&path)?;
        }
    }
    Ok(())
}

/// Whether `entry` is a directory of this user, with a name that [`Temporary::new`] gives.
fn is_own_temporary(entry: &DirEntry, prefix: &str) -> bool {
    let name = entry.file_name();
    let number = name.to_str().and_then(|name| name.strip_prefix(prefix));
    let has_temporary_name = number.is_some_and(|hex| u64::from_str_radix(hex, 16).is_ok());
    let own_uid = rustix::process::geteuid().as_raw();
    has_temporary_name && entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == own_uid)
}
