//! The thread `warm`: after a start, it reads the store's files into the page cache.
//!
//! After a pod has moved to another node, the page cache is empty. A network volume then serves
//! only a few thousand random reads a second, but it delivers the same values ten times as fast if
//! its files are read sequentially.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Instant;

use metastore_messages::sequential::{PIECE_BYTES, SequentialFile};

use crate::disk::cache_misses::blocks_read;
use crate::disk::sharing::log_needs_share;
use crate::server::threads::spawn;
use crate::store::Store;

/// Starts the thread, which reads at most `bytes_max` bytes. It keeps only one file open at a time,
/// so core does not need to wait for it when it stops.
pub(crate) fn start(store: &Store, bytes_max: u64) {
    let files = store.engine().files_to_warm(bytes_max);
    if let Err(fault) = spawn("warm".to_owned(), move || warm(&files, bytes_max)) {
        tracing::warn!("core does not warm the page cache: {fault}");
    }
}

fn warm(files: &[PathBuf], bytes_max: u64) {
    let began = Instant::now();
    let mut piece = vec![0; PIECE_BYTES];
    for file in files {
        // Errors are ignored. A compaction may have deleted the file, and any other error is
        // reported when a request reads the file.
        drop(read_into_cache(file, &mut piece));
    }
    // This counts only the bytes that came from the disk, in blocks of 512 bytes.
    let bytes = 512 * blocks_read();
    if bytes > 0 {
        let took_ms = began.elapsed().as_millis();
        tracing::info!(
            bytes,
            bytes_max,
            took_ms,
            "core has read files into the page cache, as far as its memory limit allows"
        );
    }
}

/// Reads the file in pieces, and discards them.
fn read_into_cache(path: &Path, piece: &mut [u8]) -> io::Result<()> {
    let mut file = SequentialFile::open(path)?;
    loop {
        let began = Instant::now();
        if file.read(piece)? == 0 {
            return Ok(());
        }
        // If these reads would delay writes to the raft log, leave the disk idle half of the time.
        if log_needs_share() {
            std::thread::sleep(began.elapsed());
        }
    }
}
