//! Reads a large file from the data volume in small requests, so that syncs of the raft log on the
//! same disk are not delayed.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

/// The maximum size of one read. Cloud volumes count this much as one I/O operation, which takes
/// about 2 ms.
pub const PIECE_BYTES: usize = 256 << 10;

/// A file that has at most one read of [`PIECE_BYTES`] outstanding. The kernel's read-ahead is
/// turned off, because a sync could otherwise wait behind several megabytes of reads.
#[derive(Debug)]
pub struct SequentialFile(File);

impl SequentialFile {
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self::new)
    }

    pub fn new(file: File) -> Self {
        // `Random` turns read-ahead off. An error is ignored, because reads work without the
        // advice.
        let _advised = fadvise(&file, 0, None, Advice::Random);
        Self(file)
    }
}

impl Read for SequentialFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        for piece in buffer.chunks_mut(PIECE_BYTES) {
            let read = match self.0.read(piece) {
                // The bytes read so far are returned, and the next call repeats the failed read.
                Err(_) if filled > 0 => break,
                read => read?,
            };
            filled += read;
            if read < piece.len() {
                break;
            }
        }
        Ok(filled)
    }
}
