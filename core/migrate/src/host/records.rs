//! Stores this host's progress in the migration, and prevents two commands from running at once.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use super::files;
use crate::failure::{OnPath, Result, fail};
use crate::rules::{RECORD_FILE, Record};

const LOCK_FILE: &str = "/run/metastore-migrate.lock";

pub(crate) fn load() -> Result<Option<Record>> {
    match fs::read(RECORD_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => serde_json::from_slice(&read.on("read", RECORD_FILE)?).on("read", RECORD_FILE),
    }
}

pub(crate) fn save(record: &Record) -> Result<()> {
    let text = serde_json::to_string_pretty(record).on("write", RECORD_FILE)?;
    files::write(Path::new(RECORD_FILE), &text, 0o600)
}

pub(crate) fn forget() -> Result<()> {
    files::remove(Path::new(RECORD_FILE)).map(drop)
}

/// Takes the lock, which is held while the returned file is open. Child processes inherit it,
/// because they may keep running after this program is killed.
pub(crate) fn lock() -> Result<File> {
    let file = File::create(LOCK_FILE).on("create", LOCK_FILE)?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        fail!("another command of metastore-migrate is running; wait until it has ended");
    }
    // Clear close-on-exec.
    rustix::io::fcntl_setfd(&file, rustix::io::FdFlags::empty()).on("lock", LOCK_FILE)?;
    Ok(file)
}
