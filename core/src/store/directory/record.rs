//! Small files whose presence or text must survive a crash.
//!
//! One use is for settings that must act only once, such as a forced recovery. For each of them, a
//! file (`FORCED`, `RECOVERED` or `RESTORE-TOKEN`) records the value that was used. The file is
//! written before the member serves, and each start compares the setting with the recorded value.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;

use crate::disk::faults::io_fault;

/// A file that need not exist.
#[derive(Debug, Clone)]
pub struct Record {
    directory: PathBuf,
    name: Name,
}

impl Record {
    pub fn of(directory: &Path, name: Name) -> Self {
        Self { directory: directory.to_owned(), name }
    }

    pub fn path(&self) -> PathBuf {
        self.directory.join(self.name)
    }

    pub fn exists(&self) -> bool {
        self.path().exists()
    }

    /// Returns `None` if the file does not exist.
    pub fn read(&self) -> Result<Option<Vec<u8>>, Fault> {
        match fs::read(self.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| io_fault(&self.path(), "read", &error)),
        }
    }

    /// Returns `None` if the file does not exist or cannot be read.
    pub fn text(&self) -> Option<String> {
        fs::read_to_string(self.path()).ok()
    }

    /// Reads the number in the file. A missing file counts as 0, and an empty file as 1. Returns
    /// `None` if the file cannot be read or parsed.
    pub fn number(&self) -> Option<u32> {
        let Some(text) = self.text() else {
            let is_missing = !self.exists();
            return is_missing.then_some(0);
        };
        match text.trim() {
            "" => Some(1),
            digits => digits.parse().ok(),
        }
    }

    /// Writes a number for [`Self::number`]. The number 1 is stored as an empty file, which can
    /// usually be created even on a full disk.
    pub fn write_number(&self, number: u32) -> Result<(), Fault> {
        if number == 1 { self.mark() } else { self.write(format!("{number}\n")) }
    }

    pub fn written_at(&self) -> Option<SystemTime> {
        self.path().metadata().ok()?.modified().ok()
    }

    /// Creates the file as an empty marker, or truncates it. That needs no free block, so it
    /// usually works on a full disk. Durable on return.
    pub fn mark(&self) -> Result<(), Fault> {
        write_synced(&self.path(), &[])?;
        sync(&self.directory)
    }

    /// Replaces the contents atomically: a crash leaves either the old text or the new text.
    /// Durable on return.
    pub fn write(&self, text: impl AsRef<[u8]>) -> Result<(), Fault> {
        let temporary = self.directory.join(format!(".{}.new", self.name));
        write_synced(&temporary, text.as_ref())?;
        self.replace_with(&temporary)
    }

    /// Replaces this file by renaming `file`, which must be synced and in the same directory.
    /// Durable on return.
    pub fn replace_with(&self, file: &Path) -> Result<(), Fault> {
        fs::rename(file, self.path()).map_err(|error| io_fault(&self.path(), "rename", &error))?;
        sync(&self.directory)
    }

    /// Removes the file if it exists. Durable on return.
    pub fn remove(&self) -> Result<(), Fault> {
        match fs::remove_file(self.path()) {
            Ok(()) => sync(&self.directory),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io_fault(&self.path(), "remove", &error)),
        }
    }
}

fn write_synced(path: &Path, text: &[u8]) -> Result<(), Fault> {
    let mut file = File::create(path).map_err(|error| io_fault(path, "create", &error))?;
    file.write_all(text).map_err(|error| io_fault(path, "write", &error))?;
    file.sync_all().map_err(|error| io_fault(path, "sync", &error))
}

/// Makes the names in the directory durable.
pub(crate) fn sync(directory: &Path) -> Result<(), Fault> {
    File::open(directory)
        .and_then(|opened| opened.sync_all())
        .map_err(|error| io_fault(directory, "sync", &error))
}
