//! Replaces the contents of the data directory safely. The new data is assembled in a subdirectory,
//! called a *stage*, and renames then swap it in. One durable file is the commit point of the
//! replacement. An interrupted swap can be repeated after a crash.
//!
//! | stage | commit point |
//! |---|---|
//! | `incoming/` | the stage's file `COMPLETE`; for a member that joins, `IDENTITY`, written after the swap |
//! | `restoring/` | `IDENTITY`, written after the swap |
//! | `migration/` | `IDENTITY` with the new format, written before the swap |
//! | `set-aside.part/` | the existence of the stage; the swap moves the data into the stage |
//!
//! An operator may have created a directory with one of these names. So a stage removes only the
//! entries that core writes there, which [`Name::staged`] lists.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use metastore_messages::failpoints::Failpoint;

use super::record::{Record, sync};
use crate::disk::directories::{create_durably, remove_if_exists};
use crate::disk::faults::io_fault;

/// A subdirectory of a data directory. It need not exist.
#[derive(Debug, Clone)]
pub struct Stage {
    data_dir: PathBuf,
    path: PathBuf,
    name: Name,
}

impl Stage {
    pub fn of(data_dir: &Path, name: Name) -> Self {
        Self { data_dir: data_dir.to_owned(), path: data_dir.join(name), name }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// The small file `name` in this stage, such as a marker.
    pub fn record(&self, name: Name) -> Record {
        Record::of(&self.path, name)
    }

    /// Creates the directory if it is missing. Durable on return.
    pub fn create(&self) -> Result<(), Fault> {
        create_durably(&self.path).map_err(|error| io_fault(&self.path, "create", &error))
    }

    /// Whether the entry exists with the type (file or directory) that core gives it, or is a
    /// symbolic link.
    pub fn has(&self, name: Name) -> bool {
        let found = self.path.join(name).symlink_metadata();
        found.is_ok_and(|it| it.is_symlink() || it.is_dir() == name.is_directory())
    }

    /// Refuses a stage that contains anything that core has not written.
    pub fn refuse_foreign(&self) -> Result<(), Fault> {
        let staged = self.name.staged();
        let is_own = |entry: fs::DirEntry| {
            staged.iter().any(|name| entry.file_name() == name.as_str() && self.has(*name))
        };
        let are_all_own = match self.path.read_dir() {
            Ok(mut entries) => entries.all(|entry| entry.is_ok_and(is_own)),
            Err(error) if error.kind() == ErrorKind::NotADirectory => false,
            Err(error) if error.kind() == ErrorKind::NotFound => true,
            Err(error) => return Err(io_fault(&self.path, "read", &error)),
        };
        if are_all_own {
            return Ok(());
        }
        Err(Fault::corrupt(format!(
            "{}: core needs this name, and did not create what is there; rename it, and try again",
            self.path.display()
        )))
    }

    /// Removes these entries, in this order.
    pub fn discard(&self, names: &[Name]) -> Result<(), Fault> {
        names.iter().filter(|name| self.has(**name)).try_for_each(|name| remove(&self.path, *name))
    }

    /// Removes all that core has written, and then the directory if it is empty.
    pub fn remove(&self) -> Result<(), Fault> {
        self.discard(&self.name.staged())?;
        self.remove_if_empty();
        Ok(())
    }

    pub fn remove_if_empty(&self) {
        drop(fs::remove_dir(&self.path));
    }

    /// Replaces these entries of the data directory with the staged entries, in this order. An
    /// entry that is missing from the stage is skipped, because an earlier call may have moved it.
    /// Durable on return.
    pub fn swap_in(&self, names: impl IntoIterator<Item = Name>) -> Result<(), Fault> {
        swap(&self.path, &self.data_dir, names)
    }

    /// As [`Self::swap_in`], from the data directory to the stage.
    pub fn swap_out(&self, names: impl IntoIterator<Item = Name>) -> Result<(), Fault> {
        swap(&self.data_dir, &self.path, names)
    }
}

fn swap(from: &Path, to: &Path, names: impl IntoIterator<Item = Name>) -> Result<(), Fault> {
    for name in names {
        let source = from.join(name);
        match source.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(io_fault(&source, "read", &error)),
            Ok(_exists) => {}
        }
        remove(to, name)?;
        Failpoint::SnapshotStateRemoved.reach();
        fs::rename(&source, to.join(name)).map_err(|error| io_fault(&source, "rename", &error))?;
        // A power cut must not keep a later rename without this one.
        sync(to)?;
    }
    // An earlier process may have crashed between a rename and its sync.
    sync(to)?;
    sync(from)
}

fn remove(directory: &Path, name: Name) -> Result<(), Fault> {
    if name.is_directory() {
        remove_if_exists(&directory.join(name))
    } else {
        Record::of(directory, name).remove()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_removes_only_what_core_has_written() {
        for name in Name::ALL.iter().filter(|name| !name.staged().is_empty()) {
            let dir = tempfile::tempdir().unwrap();
            let stage = Stage::of(dir.path(), *name);
            fs::create_dir_all(stage.path().join("state/inner")).unwrap();
            stage.refuse_foreign().unwrap();
            for file in ["notes", "log"] {
                fs::write(stage.path().join(file), "kept").unwrap();
            }
            stage.refuse_foreign().unwrap_err();
            stage.remove().unwrap();
            assert!(!stage.has(Name::State), "{name}");
            assert_eq!(stage.path().read_dir().unwrap().count(), 2, "{name}");
        }
    }
}
