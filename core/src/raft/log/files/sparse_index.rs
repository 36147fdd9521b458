//! Finds the segment (log file) and the offset of a raft log entry. The index keeps only one
//! *point* for about each 64 KiB of the log. A read begins at the preceding point, and skips the
//! entries that it does not need.
//!
//! A record that replaces earlier entries always gets a point. So the entries between two points
//! are consecutive, and a read never returns an entry that was replaced.
//!
//! Example: entries 5 to 9 are written at offset 72, and later 7 and 8 are replaced at offset 300.
//! That also removes entry 9. The index has the points (5, offset 72) and (7, offset 300). A read
//! of entry 6 begins at offset 72 and stops before 7.

use std::collections::VecDeque;

/// A new point is added after this many bytes, either in the file or after decompression.
const SPACING_BYTES: u64 = 64 << 10;

/// Where a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexPoint {
    /// The index of the first entry in the record.
    pub entry: u64,
    /// The number of the segment.
    pub segment: u64,
    /// The offset of the record in the segment.
    pub offset: u64,
}

#[derive(Debug, Default)]
pub(super) struct SparseIndex {
    /// Ascending by entry, and by segment and offset.
    points: VecDeque<IndexPoint>,
    /// The index that follows the newest entry.
    next_entry: u64,
    /// Bytes of the records since the newest point, without compression.
    plain_bytes: u64,
}

impl SparseIndex {
    /// Registers a record with `count` entries and the uncompressed size `plain_bytes`. The record
    /// gets a point unless it continues the log close to the previous point.
    pub(super) fn add(&mut self, point: IndexPoint, count: usize, plain_bytes: u64) {
        while self.points.back().is_some_and(|last| last.entry >= point.entry) {
            self.points.pop_back();
        }
        let is_near_in_file = |last: &IndexPoint| {
            last.segment == point.segment && point.offset < last.offset + SPACING_BYTES
        };
        let is_near =
            self.points.back().is_some_and(is_near_in_file) && self.plain_bytes < SPACING_BYTES;
        let is_continuation = point.entry == self.next_entry;
        if !is_continuation || !is_near {
            self.points.push_back(point);
            self.plain_bytes = 0;
        }
        self.plain_bytes += plain_bytes;
        self.next_entry = point.entry + count as u64;
    }

    /// The point at which a read of `entry` begins, and the index before which it must stop.
    pub(super) fn find(&self, entry: u64) -> Option<(IndexPoint, u64)> {
        let following = self.points.partition_point(|point| point.entry <= entry);
        let point = self.points.get(following.checked_sub(1)?)?;
        let end = self.points.get(following).map_or(self.next_entry, |it| it.entry);
        (entry < end).then_some((*point, end))
    }

    /// Removes the points of all segments before `segment`.
    pub(super) fn truncate(&mut self, segment: u64) {
        while self.points.front().is_some_and(|point| point.segment < segment) {
            self.points.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An index of records: first entry, number of entries, segment, offset.
    fn index(records: &[(u64, usize, u64, u64)]) -> SparseIndex {
        let mut index = SparseIndex::default();
        for &(entry, count, segment, offset) in records {
            index.add(IndexPoint { entry, segment, offset }, count, 100);
        }
        index
    }

    fn find(index: &SparseIndex, entry: u64) -> Option<(u64, u64, u64)> {
        index.find(entry).map(|(point, end)| (point.segment, point.offset, end))
    }

    #[test]
    fn records_near_each_other_share_a_point() {
        let far = 72 + SPACING_BYTES;
        let index = index(&[(5, 2, 1, 72), (7, 1, 1, 200), (8, 1, 1, far), (9, 3, 2, 72)]);
        let found = [4, 5, 7, 8, 9, 11, 12].map(|entry| find(&index, entry));
        let [first, second, third] = [(1, 72, 8), (1, far, 9), (2, 72, 12)].map(Some);
        assert_eq!(found, [None, first, first, second, third, third, None]);
    }

    #[test]
    fn records_that_are_only_near_because_of_compression_share_no_point() {
        let mut index = SparseIndex::default();
        for entry in 5..9 {
            index.add(IndexPoint { entry, segment: 1, offset: 100 * entry }, 1, SPACING_BYTES / 2);
        }
        assert_eq!([6, 7].map(|entry| find(&index, entry)), [Some((1, 500, 7)), Some((1, 700, 9))]);
    }

    #[test]
    fn replaced_entries_are_not_found() {
        // 5 to 9, then 7 and 8 again, then 6: what is left is 5 and the new 6.
        let index = index(&[(5, 5, 1, 72), (7, 2, 1, 300), (6, 1, 1, 400)]);
        assert_eq!(
            [5, 6, 7].map(|entry| find(&index, entry)),
            [Some((1, 72, 6)), Some((1, 400, 7)), None]
        );
    }

    #[test]
    fn points_go_with_their_segments() {
        let mut index = index(&[(5, 2, 1, 72), (7, 2, 2, 72)]);
        index.truncate(2);
        assert_eq!([6, 7].map(|entry| find(&index, entry)), [None, Some((2, 72, 9))]);
    }
}
