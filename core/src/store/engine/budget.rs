//! Decides how much memory and how many threads and open files RocksDB gets. Its memory grows with
//! the data, up to a share of what the process may use.
//!
//! Three column families matter here: `latest` contains the live version of each key, `history`
//! indexes the older versions, and `values` contains the large values.

use metastore_messages::free_space::{keep_free_bytes, rewriting_bytes};

const MIB: u64 = 1 << 20;
/// The block cache of a small store.
const CACHE_BYTES_MIN: u64 = 32 * MIB;
/// The block cache may grow to at least this size, however little memory the process has.
const CACHE_LIMIT_BYTES_MIN: u64 = 64 * MIB;
/// The usual minimum for the memtables of all columns together. With less, `latest` would be
/// flushed and compacted more often, and a put would write more bytes.
const MEMTABLE_BYTES_MIN: u64 = 48 * MIB;
/// The maximum for the memtables. It bounds the restart after a crash, which must apply their
/// contents again from the Raft log.
const MEMTABLE_BYTES_MAX: u64 = 192 * MIB;
/// The minimum memory that core needs besides its block cache: 48 MiB for memtables, 80 MiB for the
/// program and the Raft log, and 128 MiB for clients.
pub const MEMORY_BESIDES_CACHE: u64 = 256 * MIB;
/// Of the memory beyond [`MEMORY_BESIDES_CACHE`], the block cache may use a quarter, and the
/// memtables a sixteenth.
const CACHE_SHARE_DIVISOR: u64 = 4;
const MEMTABLE_SHARE_DIVISOR: u64 = 16;
/// The block cache contains this fraction of the data outside `latest`.
const CACHED_OTHERS_DIVISOR: u64 = 16;
/// The memtables are this fraction of `latest`.
const MEMTABLE_OF_LATEST_DIVISOR: u64 = 8;
/// Each compaction thread requires both this many processors and `MEMORY_PER_THREAD`.
const PROCESSORS_PER_THREAD: u64 = 4;
const MEMORY_PER_THREAD: u64 = 512 * MIB;
const COMPACTION_THREADS_MAX: u8 = 12;
/// The most compactions that run at once. Only three column families are compacted all the time:
/// `latest`, `history` and `values`.
const COMPACTIONS_MAX: u8 = 3;
/// Compactions run at the same time only if the volume keeps this much space free for each.
const SHARED_COMPACTION_BYTES_MIN: u64 = 128 * MIB;
/// The number of files into which a compaction's share of the free space is divided, which makes
/// each file 1 to 64 MiB. A compaction must fit into that share, because the disk holds both its
/// old and its new files until it is finished.
const FILES_OF_COMPACTION: u64 = 8;
/// The space that compactions may use on a volume below 40 MiB, or of unknown size.
const COMPACTION_BYTES_MIN: u64 = 8 * MIB;
/// The bounds of the limit on open table files.
pub const OPEN_TABLES_MIN: u16 = 512;
pub const OPEN_TABLES_MAX: u16 = 16_384;
/// One open file is allowed for each such amount of memory, because an open file of `values` keeps
/// its index in memory.
const MEMORY_PER_OPEN_FILE: u64 = MIB / 2;

/// The bounds of what one database may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    cache_bytes_min: u64,
    pub cache_bytes_max: u64,
    pub memtable_bytes_max: u64,
    compaction_threads: u8,
    pub open_files: u16,
}

/// How the compactions share their threads, and the space that the volume keeps free for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Compactions {
    pub at_once: u8,
    pub threads_each: u8,
    pub bytes_each: u64,
    pub file_bytes: u64,
}

/// The size of the data in files.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DataBytes {
    /// The live rows of `latest`, which each put and each get reads.
    pub latest: u64,
    pub all: u64,
}

impl Budget {
    /// A budget with a cache of exactly this size, and the minimum of everything else.
    pub fn fixed(cache_bytes: u64) -> Self {
        let memory_bytes = 0;
        let processors = 1;
        Self::of_process(memory_bytes, processors).with_cache(cache_bytes)
    }

    /// For a process with this much memory and this many processors. Most of a large memory is left
    /// to the page cache, which holds the files.
    pub fn of_process(memory_bytes: u64, processors: u64) -> Self {
        let spare = memory_bytes.saturating_sub(MEMORY_BESIDES_CACHE);
        let threads = (processors / PROCESSORS_PER_THREAD).min(memory_bytes / MEMORY_PER_THREAD);
        let files = memory_bytes / MEMORY_PER_OPEN_FILE;
        Self {
            cache_bytes_min: CACHE_BYTES_MIN,
            cache_bytes_max: (spare / CACHE_SHARE_DIVISOR).max(CACHE_LIMIT_BYTES_MIN),
            memtable_bytes_max: (spare / MEMTABLE_SHARE_DIVISOR)
                .clamp(MEMTABLE_BYTES_MIN, MEMTABLE_BYTES_MAX),
            compaction_threads: threads.clamp(1, COMPACTION_THREADS_MAX.into()) as u8,
            open_files: files.clamp(OPEN_TABLES_MIN.into(), OPEN_TABLES_MAX.into()) as u16,
        }
    }

    /// Limits the open files to `most`.
    pub fn with_open_files(self, most: u16) -> Self {
        Self { open_files: self.open_files.min(most), ..self }
    }

    /// Divides the threads, and the space kept free on a volume of `volume_bytes`, among the
    /// compactions.
    pub(super) fn compactions(&self, volume_bytes: u64) -> Compactions {
        let space_bytes = rewriting_bytes(keep_free_bytes(volume_bytes)).max(COMPACTION_BYTES_MIN);
        let fitting_in_space =
            (space_bytes / SHARED_COMPACTION_BYTES_MIN).clamp(1, COMPACTIONS_MAX.into()) as u8;
        let at_once = self.compaction_threads.min(fitting_in_space);
        let bytes_each = space_bytes / u64::from(at_once);
        Compactions {
            at_once,
            threads_each: self.compaction_threads / at_once,
            bytes_each,
            file_bytes: bytes_each / FILES_OF_COMPACTION,
        }
    }

    /// Fixes the size of the cache, so that it does not grow with the data.
    pub fn with_cache(self, cache_bytes: u64) -> Self {
        Self { cache_bytes_min: cache_bytes, cache_bytes_max: cache_bytes, ..self }
    }

    /// Limits the memtables to `most` bytes, even if that is below the usual minimum.
    pub fn with_memtables(self, most: u64) -> Self {
        Self { memtable_bytes_max: self.memtable_bytes_max.min(most), ..self }
    }

    /// The cache size for this much data. It holds all live rows, and a sixteenth of the other
    /// files, for their indexes and most used blocks.
    pub(super) fn cache_bytes(&self, data: DataBytes) -> u64 {
        let others = data.all.saturating_sub(data.latest);
        (data.latest + others / CACHED_OTHERS_DIVISOR)
            .clamp(self.cache_bytes_min, self.cache_bytes_max)
    }

    /// The memtable size for this much data: an eighth of `latest`, because flushed rows are merged
    /// into that column, and fewer flushes save more work if the column is large.
    pub(super) fn memtable_bytes(&self, data: DataBytes) -> u64 {
        // `clamp` could panic, because `with_memtables` may set a maximum below the minimum.
        (data.latest / MEMTABLE_OF_LATEST_DIVISOR)
            .max(MEMTABLE_BYTES_MIN)
            .min(self.memtable_bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// The cache and the memtables in MiB, for a store of only live rows.
    fn mib(budget: Budget, latest: u64) -> (u64, u64) {
        let data = DataBytes { latest, all: latest };
        (budget.cache_bytes(data) / MIB, budget.memtable_bytes(data) / MIB)
    }

    #[test]
    fn a_small_store_is_small_in_any_container() {
        for memory in [0, 512 * MIB, 64 * GIB, u64::MAX] {
            assert_eq!(mib(Budget::of_process(memory, 64), 30 * MIB), (32, 48));
        }
    }

    #[test]
    fn a_large_store_grows_within_its_container() {
        let large = |memory| mib(Budget::of_process(memory, 64), 100 * GIB);
        assert_eq!(large(512 * MIB), (64, 48));
        assert_eq!(large(GIB), (192, 48));
        assert_eq!(large(4 * GIB), (960, 192));
        assert_eq!(mib(Budget::of_process(4 * GIB, 64), 512 * MIB), (512, 64));
    }

    #[test]
    fn history_and_large_values_get_a_sixteenth() {
        let data = DataBytes { latest: 10 * MIB, all: GIB + 10 * MIB };
        assert_eq!(Budget::of_process(4 * GIB, 2).cache_bytes(data), 74 * MIB);
    }

    #[test]
    fn a_cache_that_was_set_has_that_size() {
        let budget = Budget::of_process(4 * GIB, 2).with_cache(8 * MIB);
        assert_eq!([0, 100 * GIB].map(|latest| mib(budget, latest).0), [8, 8]);
    }

    #[test]
    fn more_threads_need_both_processors_and_memory() {
        let threads =
            |memory, processors| Budget::of_process(memory, processors).compaction_threads;
        assert_eq!(threads(512 * MIB, 64), 1);
        assert_eq!(threads(64 * GIB, 2), 1);
        assert_eq!(threads(4 * GIB, 8), 2);
        assert_eq!(threads(64 * GIB, 64), 12);
    }

    #[test]
    fn compactions_that_run_together_share_the_free_space() {
        let shares = |processors, volume| {
            let compactions = Budget::of_process(64 * GIB, processors).compactions(volume);
            (compactions.at_once, compactions.threads_each, compactions.bytes_each / MIB)
        };
        assert_eq!(shares(2, 100 * GIB), (1, 1, 512));
        assert_eq!(shares(8, 100 * GIB), (2, 1, 256));
        assert_eq!(shares(32, 100 * GIB), (3, 2, 170));
        assert_eq!(shares(32, GIB), (1, 8, 64));
        assert_eq!(shares(32, 0), (1, 8, 8));
    }

    #[test]
    fn open_files_follow_the_memory() {
        let files = |memory| Budget::of_process(memory, 2).open_files;
        assert_eq!([0, 512 * MIB, 2 * GIB, u64::MAX].map(files), [512, 1024, 4096, 16_384]);
        assert_eq!(Budget::of_process(2 * GIB, 2).with_open_files(600).open_files, 600);
    }
}
