//! The directory in which `verify` and `inspect` keep their copy of a store.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use metastore_domain::Fault;

use crate::disk::directories::remove_if_exists;

/// A private directory, which is locked while it is in use.
#[derive(Debug)]
pub struct Temporary {
    pub path: PathBuf,
    _lock: File,
}

impl Temporary {
    /// Also removes the decrypted data that a killed run of this user has left.
    pub(super) fn new(parent: &Path, prefix: &str) -> Result<Self, Fault> {
        let lock = |path: &Path| File::open(path).and_then(|it| Ok(it.try_lock().map(|()| it)?));
        for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let id = name.to_str().and_then(|name| name.strip_prefix(prefix));
            let is_own = |it: std::fs::Metadata| {
                it.is_dir() && it.uid() == rustix::process::geteuid().as_raw()
            };
            // A run that has not locked its directory yet has nothing in it.
            if id.is_some_and(|id| u64::from_str_radix(id, 16).is_ok())
                && entry.metadata().is_ok_and(is_own)
                && entry.path().read_dir().is_ok_and(|mut it| it.next().is_some())
                && let Ok(_lock) = lock(&entry.path())
            {
                remove_if_exists(&entry.path())?;
            }
        }
        let path = parent.join(format!("{prefix}{:x}", rand::random::<u64>()));
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        let locked = created.and_then(|()| File::open(&path)).map_err(|error| {
            Fault::unusable(format!(
                "{}: cannot create a directory in it: {error}; name another one with --scratch",
                parent.display()
            ))
        })?;
        // Where directories cannot be locked, no other run removes this one either.
        drop(locked.try_lock());
        Ok(Self { path, _lock: locked })
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        drop(remove_if_exists(&self.path));
    }
}
