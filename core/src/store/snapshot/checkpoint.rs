//! A RocksDB checkpoint: a directory of hard links to the store's files at one moment. Snapshots
//! are sent from checkpoints.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use metastore_messages::peer::Table;

use super::tables;
use crate::disk::directories::remove_if_exists;
use crate::disk::faults::io_fault;
use crate::store::store::Store;

/// Owns a directory below `checkpoint/`, and removes it when dropped. Until then, tables (SST
/// files) that RocksDB has replaced keep their disk space.
#[derive(Debug)]
pub struct Checkpoint {
    path: PathBuf,
}

impl Checkpoint {
    /// Flushes `store` and links its files. `data_dir` must be on the store's volume, and `id` must
    /// be unique among the existing checkpoints.
    pub fn create(store: &Store, data_dir: &Path, id: u64) -> Result<Self, Fault> {
        let parent = data_dir.join(Name::Checkpoints);
        // The value is created first, so that dropping it removes what a failure leaves behind.
        let checkpoint = Self { path: parent.join(format!("{id:x}")) };
        fs::create_dir_all(&parent).map_err(|error| io_fault(&parent, "create", &error))?;
        store.engine().checkpoint(&checkpoint.path)?;
        Ok(checkpoint)
    }

    /// Removes the checkpoints that an earlier process has left, and no other files.
    pub fn remove_all(data_dir: &Path) -> Result<(), Fault> {
        let parent = data_dir.join(Name::Checkpoints);
        if let Ok(entries) = fs::read_dir(&parent) {
            let paths = entries.flatten().map(|entry| entry.path());
            for path in paths.filter(|path| is_checkpoint(path)) {
                remove_if_exists(&path)?;
            }
        }
        // If an operator has added files, this fails and the directory stays.
        drop(fs::remove_dir(parent));
        Ok(())
    }

    /// Treats any directory as a checkpoint.
    #[cfg(test)]
    pub(crate) fn fake(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The names of all files, in the order in which they are sent.
    pub fn names(&self) -> io::Result<Vec<String>> {
        tables::names(&self.path)
    }

    /// Describes the tables, so that a receiver can find those that it already has
    /// ([`tables::retain_reusable`]).
    pub fn tables(&self) -> io::Result<Vec<Table>> {
        tables::list(&self.path)
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        // If this fails, the next start removes the directory ([`Checkpoint::remove_all`]).
        drop(fs::remove_dir_all(&self.path));
    }
}

/// Whether the directory has the name of a checkpoint, and is empty or contains files of RocksDB.
/// The name is a hexadecimal id, with the prefix `verify-` if the checkpoint was made to verify the
/// store's files.
fn is_checkpoint(path: &Path) -> bool {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let Ok(entries) = fs::read_dir(path) else { return false };
    let files: Vec<_> = entries.flatten().map(|it| it.file_name()).collect();
    let is_rocksdb_file = |file: &str| {
        file.ends_with(".sst") || ["CURRENT", "MANIFEST-"].iter().any(|it| file.starts_with(it))
    };
    let has_checkpoint_name = u64::from_str_radix(name.trim_start_matches("verify-"), 16).is_ok();
    has_checkpoint_name
        && (files.is_empty() || files.iter().any(|file| is_rocksdb_file(&file.to_string_lossy())))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::engine::rocks::{OpenMode, RocksEngine};
    use crate::store::{Batch, Column};

    fn open(path: &Path) -> Store {
        Store::new(Arc::new(RocksEngine::open(path, OpenMode::Create, 1 << 20).unwrap()))
    }

    /// Writes a row, and makes a checkpoint with it.
    fn checkpoint(store: &Store, key: &str, data_dir: &Path, id: u64) -> Checkpoint {
        let mut batch = Batch::default();
        batch.put(Column::Values, &[key.as_bytes()], &[b"row"]);
        store.engine().write(&batch).unwrap();
        Checkpoint::create(store, data_dir, id).unwrap()
    }

    #[test]
    fn a_later_state_of_the_same_store_has_the_same_tables_and_another_store_has_not() {
        let dir = tempfile::tempdir().unwrap();
        let [leader, other] = ["leader", "other"].map(|name| open(&dir.path().join(name)));
        let first = checkpoint(&leader, "a", dir.path(), 1);
        let second = checkpoint(&leader, "b", dir.path(), 2);
        let foreign = checkpoint(&other, "a", dir.path(), 3);
        let earlier = first.tables().unwrap();
        let listed = second.tables().unwrap();
        assert_eq!(earlier[0].name, foreign.tables().unwrap()[0].name, "the same rows and name");
        assert!(listed.len() > earlier.len());
        assert_eq!(tables::retain_reusable(first.path(), listed.clone()).unwrap(), earlier);
        assert!(tables::retain_reusable(foreign.path(), listed).unwrap().is_empty());
    }

    #[test]
    fn a_dropped_checkpoint_removes_only_its_own_directory() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir.path().join("state"));
        let [dropped, kept] = [1, 2].map(|id| checkpoint(&store, "a", dir.path(), id));
        let path = dropped.path().to_owned();
        drop(dropped);
        assert!(!path.exists());
        assert!(!kept.tables().unwrap().is_empty());
    }
}
