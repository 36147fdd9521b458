//! Checks that the volume has enough space to migrate from the old storage format 1. The new files
//! are written while the old files still exist.

use std::path::{Path, PathBuf};

use metastore_domain::Fault;

use crate::disk::ballast::Ballast;
use crate::disk::volume::free_bytes;

/// At most this much is estimated for RocksDB's newest files. RocksDB does not compress these
/// files, and keeps them while it merges them.
const UNCOMPRESSED_BYTES_MAX: u64 = 128 << 20;
/// RocksDB and the raft log allocate the space of their first files in advance.
const ALLOCATED_BYTES: u64 = 8 << 20;

/// The sizes of the old data.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    /// The size of the files in `state/`, which may still contain compacted history.
    pub file_bytes: u64,
    /// The uncompressed size of the current keys and the uncompacted history.
    pub logical_bytes: u64,
    /// The size of the log entries that are not applied yet.
    pub entry_bytes: u64,
}

impl Sizes {
    /// Estimates the size of the new files. Their compression is known only after they are written.
    fn needed_bytes(self) -> u64 {
        // Some columns repeat each key, but those copies together are smaller than the data itself.
        // So twice the logical size is an upper bound.
        let row_bytes = self.file_bytes.min(2 * self.logical_bytes);
        let uncompressed = self.logical_bytes.min(UNCOMPRESSED_BYTES_MAX);
        let margin = row_bytes / 4;
        row_bytes + margin + uncompressed + self.entry_bytes + ALLOCATED_BYTES
    }
}

/// The space that a migration may use.
#[derive(Debug)]
pub(super) struct Space {
    directory: PathBuf,
    pub needed_bytes: u64,
    /// The free space at the start, including that of the ballast if the ballast was deleted.
    pub free_bytes: u64,
}

impl Space {
    /// Returns an error if the volume has too little free space for the migration. Deletes the
    /// ballast (the files that reserve space for a full disk) if its space is both needed and
    /// sufficient. `capacity_bytes` limits the size of the directory; 0 means that it may use the
    /// whole volume.
    pub(super) fn reserve(
        directory: &Path,
        sizes: Sizes,
        capacity_bytes: u64,
        ballast: &Ballast,
    ) -> Result<Self, Fault> {
        let free_now = match capacity_bytes {
            0 => free_bytes(directory),
            limit => free_bytes(directory).min(limit.saturating_sub(tree_bytes(directory))),
        };
        let free_after_release = free_now + ballast.bytes();
        let needed_bytes = sizes.needed_bytes();
        let directory = directory.to_owned();
        if needed_bytes <= free_now {
            return Ok(Self { directory, needed_bytes, free_bytes: free_now });
        }
        let space = Self { directory, needed_bytes, free_bytes: free_after_release };
        if needed_bytes > free_after_release {
            return Err(
                space.no_space_fault(&format!("needs {} MiB", needed_bytes.div_ceil(1 << 20)))
            );
        }
        ballast.release()?;
        Ok(space)
    }

    /// Returns an error if the new files have outgrown the space that was free at the start. This
    /// check is needed because the disk itself does not enforce `METASTORE_DISK_CAPACITY_BYTES`.
    pub(super) fn check(&self, written_bytes: u64) -> Result<(), Fault> {
        if written_bytes <= self.free_bytes {
            return Ok(());
        }
        Err(Fault::full(format!("the new files have {} MiB", written_bytes >> 20)))
    }

    /// Logs `cause`, and builds the fault for a disk that has become full during the migration.
    pub(super) fn report_full_disk(&self, cause: &Fault) -> Fault {
        tracing::warn!("the migration has run out of space: {cause}");
        let estimate = self.needed_bytes.div_ceil(1 << 20);
        self.no_space_fault(&format!(
            "ran out of space or inodes: it was estimated at {estimate} MiB"
        ))
    }

    fn no_space_fault(&self, what: &str) -> Fault {
        Fault::full(format!(
            "{}: the migration from storage format 1 {what}, and {} MiB were free at its start; the \
             data is unchanged: free space, enlarge the volume or raise \
             METASTORE_DISK_CAPACITY_BYTES if it is set, or run the earlier release",
            self.directory.display(),
            self.free_bytes >> 20
        ))
    }
}

/// The bytes of all files below `path`. A file that cannot be read counts as empty.
pub(super) fn tree_bytes(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => tree_bytes(&entry.path()),
        found => found.map_or(0, |file| file.len()),
    };
    entries.map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const SIZES: Sizes = Sizes { file_bytes: 8 * MIB, logical_bytes: 10 * MIB, entry_bytes: MIB };

    #[test]
    fn compacted_history_in_the_old_files_needs_no_space() {
        let compacted = Sizes { file_bytes: 4000 * MIB, ..SIZES };
        assert_eq!((SIZES.needed_bytes() / MIB, compacted.needed_bytes() / MIB), (29, 44));
    }

    #[test]
    fn the_ballast_is_deleted_only_if_its_space_is_needed_and_enough() {
        for (capacity, is_reserved, is_kept) in
            [(28, false, true), (30, true, false), (34, true, true)]
        {
            let dir = tempfile::tempdir().unwrap();
            let ballast = Ballast::new(dir.path(), 4 * MIB);
            ballast.fill();
            let space = Space::reserve(dir.path(), SIZES, capacity * MIB, &ballast);
            assert_eq!((space.is_ok(), ballast.bytes() > 0), (is_reserved, is_kept), "{capacity}");
        }
    }
}
