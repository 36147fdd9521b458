//! The ballast: files that only reserve disk space. They are deleted when something must be written
//! and no other space is left. This lets core recover from a full disk, because deletes and
//! compactions need space before they free any.
//!
//! The ballast consists of 64 files, because a disk can also run out of inodes, and RocksDB needs
//! new files in order to write. It is deleted as late as possible, because another program that is
//! filling the disk would take the freed space too.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use parking_lot::Mutex;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::faults::io_fault;

/// The number of files. That is enough inodes to open the store and the raft log, and to flush each
/// column once.
pub const FILES: u64 = 64;

/// The directory `ballast` of a data directory.
#[derive(Debug)]
pub struct Ballast {
    path: PathBuf,
    /// The size of each file, or 0 if no ballast is configured.
    file_bytes: u64,
    /// The current total size of the files. It changes only while `changing` is locked.
    held_bytes: AtomicU64,
    changing: Mutex<()>,
    /// Whether the next write deletes the ballast.
    is_release_due: AtomicBool,
    /// Whether the file system cannot allocate files without writing them.
    is_impossible: AtomicBool,
}

impl Ballast {
    /// Describes a ballast of `wanted` bytes, and measures the files that an earlier start has
    /// left. Creates nothing, so the data directory need not exist yet.
    pub fn new(directory: &Path, wanted: u64) -> Self {
        let path = directory.join(Name::Ballast);
        Self {
            held_bytes: AtomicU64::new(directory_bytes(&path)),
            path,
            file_bytes: wanted.div_ceil(FILES),
            changing: Mutex::default(),
            is_release_due: AtomicBool::new(false),
            is_impossible: AtomicBool::new(false),
        }
    }

    /// The size of the ballast now, in bytes.
    pub fn bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// The additional disk space that [`Self::fill`] would take, in bytes.
    pub fn missing(&self) -> u64 {
        if self.is_impossible.load(Ordering::Relaxed) {
            return 0;
        }
        (self.file_bytes * FILES).saturating_sub(self.bytes())
    }

    /// Records whether the disk is so full that the next write needs the space of the ballast.
    pub fn set_release_due(&self, is_release_due: bool) {
        self.is_release_due.store(is_release_due, Ordering::Relaxed);
    }

    /// To be called before each write. Deletes the ballast when the disk is full; otherwise it
    /// costs nothing.
    pub fn before_write(&self) {
        if !self.is_release_due.load(Ordering::Relaxed) || self.bytes() == 0 {
            return;
        }
        match self.release() {
            Ok(_) => tracing::warn!(
                "the disk is nearly full: the ballast was deleted to free space for a write"
            ),
            // If the write finds no space, its error stops the member.
            Err(fault) => tracing::warn!("the ballast cannot be deleted: {fault}"),
        }
    }

    /// Deletes the ballast. Returns `false` when there was none.
    pub fn release(&self) -> Result<bool, Fault> {
        let _alone = self.changing.lock();
        self.remove().map_err(|error| io_fault(&self.path, "remove", &error))?;
        Ok(self.held_bytes.swap(0, Ordering::Relaxed) > 0)
    }

    /// Creates the ballast. The caller must have checked that the disk has space for it. If the
    /// space runs out nevertheless, there is no ballast until the next call. After any other error,
    /// [`Self::missing`] returns 0, so that the caller does not try again.
    pub fn fill(&self) {
        let _alone = self.changing.lock();
        match self.remove().and_then(|()| self.allocate()) {
            Ok(()) => self.held_bytes.store(self.file_bytes * FILES, Ordering::Relaxed),
            Err(error) => {
                // A partial ballast would take space without being large enough to help.
                drop(self.remove());
                self.held_bytes.store(directory_bytes(&self.path), Ordering::Relaxed);
                if error.raw_os_error() != Some(Errno::NOSPC.raw_os_error()) {
                    tracing::warn!(%error, "no ballast: the file system cannot reserve space for files");
                    self.is_impossible.store(true, Ordering::Relaxed);
                }
            }
        }
    }

    fn allocate(&self) -> io::Result<()> {
        DirBuilder::new().create(&self.path)?;
        for number in 0..FILES {
            let file = File::create(self.path.join(number.to_string()))?;
            rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, self.file_bytes)?;
        }
        Ok(())
    }

    fn remove(&self) -> io::Result<()> {
        let removed = match std::fs::remove_dir_all(&self.path) {
            // Earlier versions had one file in place of the directory.
            Err(error) if error.kind() == ErrorKind::NotADirectory => {
                std::fs::remove_file(&self.path)
            }
            removed => removed,
        };
        match removed {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// The total size of the files in a directory. A missing or unreadable directory counts as empty.
fn directory_bytes(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else { return 0 };
    let files = entries.filter_map(Result::ok);
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = FILES * 4096;

    #[test]
    fn a_write_on_a_full_disk_deletes_it_and_it_can_be_made_again() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = Ballast::new(dir.path(), BYTES);
        assert_eq!((ballast.bytes(), ballast.missing()), (0, BYTES));
        ballast.fill();
        assert_eq!((ballast.bytes(), ballast.missing()), (BYTES, 0));
        assert_eq!(directory_bytes(&dir.path().join("ballast")), BYTES);

        ballast.before_write();
        assert_eq!(ballast.bytes(), BYTES, "there is space");
        ballast.set_release_due(true);
        ballast.before_write();
        assert_eq!(ballast.bytes(), 0);
        assert!(!dir.path().join("ballast").exists());

        ballast.set_release_due(false);
        ballast.fill();
        assert!(ballast.release().unwrap());
        assert!(!ballast.release().unwrap(), "it is gone");
    }

    #[test]
    fn the_ballast_of_an_earlier_start_is_found() {
        let dir = tempfile::tempdir().unwrap();
        Ballast::new(dir.path(), BYTES).fill();
        assert_eq!(Ballast::new(dir.path(), BYTES).bytes(), BYTES);
        let larger = Ballast::new(dir.path(), 2 * BYTES);
        assert_eq!(larger.missing(), BYTES);
        larger.fill();
        assert_eq!(larger.bytes(), 2 * BYTES);
        assert_eq!(Ballast::new(dir.path(), 0).missing(), 0);
    }

    #[test]
    fn the_single_file_of_earlier_versions_becomes_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("ballast"), "aside").unwrap();
        let ballast = Ballast::new(dir.path(), BYTES);
        ballast.fill();
        assert_eq!(directory_bytes(&dir.path().join("ballast")), BYTES);
    }

    #[test]
    fn it_is_not_tried_again_where_it_is_impossible() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = Ballast::new(&dir.path().join("missing"), BYTES);
        ballast.fill();
        assert_eq!((ballast.bytes(), ballast.missing()), (0, 0));
    }
}
