//! Tells large range reads and background work when to limit their I/O, so that they do not delay
//! the syncs of the raft log.
//!
//! A network volume serves a fixed number of requests a second, in the order of their arrival. A
//! sync of the log therefore waits for every request that is in flight. A process has one log and
//! one volume, so this state is global.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicI64, Ordering};

use metastore_messages::sequential::PIECE_BYTES;

use crate::clock;

/// The log counts as in use for this time after a sync.
const IN_USE_MS: i64 = 1000;

static IN_USE_UNTIL_MS: AtomicI64 = AtomicI64::new(0);

/// Records that the log has synced on a slow volume.
pub fn note_slow_sync() {
    IN_USE_UNTIL_MS.store(clock::monotonic_ms() + IN_USE_MS, Ordering::Relaxed);
}

/// Whether other I/O should be limited now, because the volume is slow and the log is in use.
pub fn log_needs_share() -> bool {
    clock::monotonic_ms() < IN_USE_UNTIL_MS.load(Ordering::Relaxed)
}

/// Writes a scratch file in small pieces. While [`log_needs_share`] is true, each piece is written
/// to the disk before the next one is accepted. The kernel would otherwise write many megabytes at
/// once, and a sync of the log would have to wait for them.
#[derive(Debug)]
pub struct PieceWriter<'f>(pub &'f File);

impl Write for PieceWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (piece, _rest) = bytes.split_at(bytes.len().min(PIECE_BYTES));
        let written = self.0.write(piece)?;
        if log_needs_share() {
            write_back(self.0)?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes the changed pages of a file to the disk. Unlike a sync, it does not commit the journal.
#[expect(unsafe_code, reason = "there is no safe call for sync_file_range")]
fn write_back(file: &File) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the call takes only numbers, and the file stays open during it.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    // Some sandboxes lack the call, or forbid it.
    let is_missing = matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::PermissionDenied);
    if is_missing { Ok(()) } else { Err(error) }
}
