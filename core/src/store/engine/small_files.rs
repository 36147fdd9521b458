//! Decides which small files are merged.
//!
//! RocksDB merges only files whose keys overlap, and moves the others down unchanged. So wherever
//! keys ascend or descend, as revisions do, each flush would leave one more file for good.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// Adjacent files are merged if there are enough of them within a number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rule {
    files_min: usize,
    bytes_max: u64,
}

/// These merges cost next to nothing beside a flush of full memtables.
const TINY: Rule = Rule { files_min: 4, bytes_max: 256 << 10 };
/// Under sustained load, these merges would rewrite history shortly before it is compacted.
const SMALL: Rule = Rule { files_min: 8, bytes_max: 16 << 20 };

/// A store is quiet if it has written less than this for each flush that core has asked for.
const QUIET_FLUSH_BYTES: u64 = 4 << 20;
/// That is an average of at least this many flushes.
const FLUSHES_MIN: u64 = 8;

impl Rule {
    /// The first files to merge among adjacent ones of these sizes. None of them may be much larger
    /// than the others. So each merge at least doubles the file that a row is in: a row is
    /// rewritten, and uploaded again by a backup, only a few times.
    pub(super) fn choose(self, sizes: &[u64], file_bytes_max: u64) -> Option<Range<usize>> {
        (0..sizes.len()).find_map(|start| {
            let mut total = 0;
            let mut largest = 0;
            let mut chosen = None;
            for (count, &bytes) in (1..).zip(sizes.iter().skip(start)) {
                total += bytes;
                largest = bytes.max(largest);
                if total > self.bytes_max.min(file_bytes_max) {
                    break;
                }
                if count >= self.files_min && largest * self.files_min as u64 <= 2 * total {
                    chosen = Some(start..start + count);
                }
            }
            chosen
        })
    }
}

/// Tells a quiet store from a busy one. After a start, a store counts as quiet.
#[derive(Debug, Default)]
pub(super) struct SmallFiles {
    written_bytes: AtomicU64,
    flushes: AtomicU64,
    is_busy: AtomicBool,
}

impl SmallFiles {
    pub(super) fn wrote(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn flushed(&self) {
        self.flushes.fetch_add(1, Relaxed);
    }

    /// The rules that apply now, the one that merges more first.
    pub(super) fn rules(&self) -> &'static [Rule] {
        let flushes = self.flushes.load(Relaxed);
        let bytes = self.written_bytes.load(Relaxed);
        let is_busy = bytes > flushes.max(FLUSHES_MIN) * QUIET_FLUSH_BYTES;
        if is_busy || flushes >= FLUSHES_MIN {
            self.is_busy.store(is_busy, Relaxed);
            self.flushes.fetch_sub(flushes, Relaxed);
            self.written_bytes.fetch_sub(bytes, Relaxed);
        }
        if self.is_busy.load(Relaxed) { &[TINY] } else { &[SMALL, TINY] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a file of each size, with a flush of `flush_bytes`. Returns the sizes of the files that
    /// are left, and the bytes that merges have written.
    fn flush(sizes: impl Iterator<Item = u64>, flush_bytes: usize) -> (Vec<u64>, u64) {
        let small_files = SmallFiles::default();
        let mut files = Vec::new();
        let mut rewritten = 0;
        for bytes in sizes {
            small_files.wrote(flush_bytes);
            small_files.flushed();
            files.push(bytes);
            while let Some(chosen) =
                small_files.rules().iter().find_map(|rule| rule.choose(&files, u64::MAX))
            {
                let merged = files.drain(chosen.clone()).sum();
                files.insert(chosen.start, merged);
                rewritten += merged;
            }
        }
        (files, rewritten)
    }

    #[test]
    fn the_files_of_a_quiet_store_follow_its_size_and_are_seldom_rewritten() {
        let mixed = [1000, 1000, 900_000, 70_000, 1000];
        for pattern in [&[1000][..], &[70_000], &[1_000_000], &[1000, 300_000], &mixed] {
            let (files, rewritten) = flush(pattern.iter().copied().cycle().take(1000), 1 << 20);
            let bytes: u64 = files.iter().sum();
            assert!(files.len() as u64 <= 20 + bytes / (2 << 20), "{pattern:?}: {files:?}");
            assert!(rewritten <= 8 * bytes, "{pattern:?}: {rewritten} of {bytes}");
        }
    }

    #[test]
    fn a_busy_store_merges_only_tiny_files() {
        assert_eq!(flush(std::iter::repeat_n(100_000, 200), 8 << 20).1, 0);
        assert!(flush(std::iter::repeat_n(1000, 200), 8 << 20).0.len() < 12);
    }

    #[test]
    fn a_merge_leaves_large_neighbours_alone_and_fits_the_free_space() {
        let sizes = [[5 << 20].as_slice(), &[1000; 20], &[5 << 20]].concat();
        assert_eq!(SMALL.choose(&sizes, u64::MAX), Some(1..21));
        assert_eq!(SMALL.choose(&sizes, 10_000), Some(1..11));
    }
}
