//! Classifies the errors of RocksDB, by their text, as damage to the data or failures of the disk.

use std::io::ErrorKind;
use std::path::Path;

use metastore_domain::Fault;

use crate::disk::faults::{damaged, disk_fault};

/// RocksDB returns errors of the operating system as text.
const IO_ERRORS: [(&str, ErrorKind); 5] = [
    // A missing file counts as damage to the data, and not as a failure of the disk.
    ("No such file or directory", ErrorKind::NotFound),
    ("Permission denied", ErrorKind::PermissionDenied),
    ("Read-only file system", ErrorKind::ReadOnlyFilesystem),
    ("No space left on device", ErrorKind::StorageFull),
    ("Disk quota exceeded", ErrorKind::QuotaExceeded),
];

/// The kinds of RocksDB's errors that mean damage. The text of an error begins with its kind.
const DAMAGE: [&str; 3] = ["Corruption:", "Invalid argument:", "NotFound:"];

/// Turns an error of RocksDB into a fault. `path` is the directory of the database.
pub(crate) fn fault(path: &Path, error: &impl AsRef<str>) -> Fault {
    let error = error.as_ref();
    let what = format!("{}: {error}", path.display());
    if DAMAGE.iter().any(|kind| error.starts_with(kind)) {
        return damaged(what).into_damaged_rows();
    }
    let known = IO_ERRORS.iter().find(|(text, _)| what.contains(text));
    disk_fault(what, known.map_or(ErrorKind::Other, |(_, kind)| *kind)).into_damaged_rows()
}
