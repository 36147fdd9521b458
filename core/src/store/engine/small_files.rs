//! Decides which small files are merged.
//!
//! RocksDB merges only files whose keys overlap, and moves the others down unchanged. So wherever
//! keys ascend or descend, as revisions do, each flush would leave one more file for good.

use std::ops::Range;

/// A run of adjacent files may be merged if it has at least `files_min` files, with a total size of
/// at most `bytes_max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rule {
    files_min: usize,
    bytes_max: u64,
}

/// This rule always applies. Its merges cost next to nothing compared with a flush of full
/// memtables.
const TINY: Rule = Rule { files_min: 4, bytes_max: 256 << 10 };
/// This rule applies only to a quiet store. Under sustained load, it would rewrite history shortly
/// before that history is compacted.
const SMALL: Rule = Rule { files_min: 8, bytes_max: 16 << 20 };
/// The most files in one merge. RocksDB's checks of a merge take quadratic time, during which every
/// range read waits.
const FILES_MAX: usize = 256;

/// The rules to try, in order. The rule that merges more comes first.
pub(super) fn rules(is_busy: bool) -> &'static [Rule] {
    if is_busy { &[TINY] } else { &[SMALL, TINY] }
}

impl Rule {
    /// Given the sizes of adjacent files, returns the indexes of the first run to merge.
    ///
    /// No file of the run may be much larger than the others, so each merge at least doubles the
    /// size of the file that a row is in. A row is therefore rewritten, and uploaded again by a
    /// backup, only a few times.
    pub(super) fn choose(self, sizes: &[u64], file_bytes_max: u64) -> Option<Range<usize>> {
        (0..sizes.len()).find_map(|start| {
            let mut total = 0;
            let mut largest = 0;
            let mut chosen = None;
            for (count, &bytes) in (1..=FILES_MAX).zip(sizes.iter().skip(start)) {
                total += bytes;
                largest = bytes.max(largest);
                if total > self.bytes_max.min(file_bytes_max) {
                    break;
                }
                // The result must be at least `files_min / 2` times the size of the largest input.
                let is_balanced = largest * self.files_min as u64 <= 2 * total;
                if count >= self.files_min && is_balanced {
                    chosen = Some(start..start + count);
                }
            }
            chosen
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a file of each size. Returns the sizes that are left, and the bytes of all merges.
    fn flush(sizes: impl Iterator<Item = u64>, is_busy: bool) -> (Vec<u64>, u64) {
        let mut files = Vec::new();
        let mut rewritten = 0;
        for bytes in sizes {
            files.push(bytes);
            while let Some(chosen) =
                rules(is_busy).iter().find_map(|rule| rule.choose(&files, u64::MAX))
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
            let (files, rewritten) = flush(pattern.iter().copied().cycle().take(1000), false);
            let bytes: u64 = files.iter().sum();
            assert!(files.len() as u64 <= 20 + bytes / (2 << 20), "{pattern:?}: {files:?}");
            assert!(rewritten <= 8 * bytes, "{pattern:?}: {rewritten} of {bytes}");
        }
    }

    #[test]
    fn a_busy_store_merges_only_tiny_files() {
        assert_eq!(flush(std::iter::repeat_n(100_000, 200), true).1, 0);
        assert!(flush(std::iter::repeat_n(1000, 200), true).0.len() < 12);
    }

    #[test]
    fn thousands_of_tiny_files_are_merged_in_several_steps() {
        assert_eq!(SMALL.choose(&vec![1000; 9000], u64::MAX), Some(0..FILES_MAX));
    }

    #[test]
    fn a_merge_leaves_large_neighbours_alone_and_fits_the_free_space() {
        let sizes = [[5 << 20].as_slice(), &[1000; 20], &[5 << 20]].concat();
        assert_eq!(SMALL.choose(&sizes, u64::MAX), Some(1..21));
        assert_eq!(SMALL.choose(&sizes, 10_000), Some(1..11));
    }
}
