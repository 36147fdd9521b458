//! Tracks *gaps*: ranges of a column in which many keys were deleted and no key is live. A scan
//! skips a gap instead of stepping over its RocksDB tombstones.
//!
//! About every 64th deleted key becomes a *border*, and the keys from one border to the next form a
//! *segment*. Segments are therefore short where many keys were deleted. Each segment records its
//! number of live keys or, if it is empty, the revision at which it became empty. A gap is a run of
//! empty segments.
//!
//! A reader at the revision R may skip a segment that has been empty since R or earlier. The reader
//! must take its RocksDB snapshot first, and look up the segment afterwards. This is safe because
//! the writer counts a new key *before* it writes the key's row.
//!
//! Segments exist only in memory, and differ from member to member. They change what a read costs,
//! never what it returns.

use bytes::Bytes;
use metastore_domain::kv::key::successor;
use metastore_domain::{Fault, KeyRange, Order};
use parking_lot::RwLock;

use super::borders::{NEW_BORDERS_MAX, Sampler, is_truncated_form};
use super::key_count::{KeyCount, count_keys};
use crate::store::columns::Column;
use crate::store::engine::Reads;

/// Above this number of segments, neighbours are merged in pairs. Old gaps gradually disappear in
/// this way, and RocksDB has removed their tombstones by then.
const SEGMENTS_MAX: usize = 2 * NEW_BORDERS_MAX;
/// The fewest segments in a gap. Skipping a single segment is not worth a second cursor.
const GAP_SEGMENTS_MIN: usize = 2;

/// The gaps of one column. Only the writing thread updates them; all threads read them.
#[derive(Debug)]
pub struct Gaps {
    column: Column,
    segments: RwLock<Segments>,
}

#[derive(Debug, Default)]
struct Segments {
    /// Ascending. Keys before the first border belong to no segment.
    list: Vec<Segment>,
    /// Whether a segment may have to be counted.
    has_uncounted: bool,
    sampler: Sampler,
    /// The range tombstones that were tracked since the last [`Gaps::settle`].
    range_tombstones: Vec<KeyRange>,
}

#[derive(Debug, Clone)]
struct Segment {
    start: Bytes,
    keys: KeyCount,
}

/// A segment whose keys have to be counted.
struct UncountedSegment {
    /// Its index in [`Segments::list`].
    index: usize,
    range: KeyRange,
}

impl Gaps {
    pub(in crate::store::read) fn of(column: Column) -> Self {
        Self { column, segments: RwLock::default() }
    }

    pub(in crate::store::read) fn clear(&self) {
        *self.segments.write() = Segments::default();
    }

    /// Counts a new key. To be called before its row is written.
    pub(in crate::store::read) fn track_created(&self, key: &[u8]) {
        self.segments.write().update_count(key, KeyCount::one_more);
    }

    /// Counts a live key that `revision` deletes.
    pub(in crate::store::read) fn track_deleted(&self, key: &[u8], revision: i64) {
        let mut segments = self.segments.write();
        segments.update_count(key, |keys| keys.one_less(revision));
        segments.sampler.add(key);
    }

    /// Counts the delete of a row that may not have existed. This applies to the rows of
    /// `lease_keys`: a large delete removes them before it completes, and is applied again after a
    /// crash.
    pub(in crate::store::read) fn track_possibly_deleted(&self, key: &[u8]) {
        let mut segments = self.segments.write();
        let segment = segments.index_containing(key).and_then(|index| segments.list.get(index));
        // Long keys that differ only after the truncation all yield the same border, so they cannot
        // split their segment, and each recount would step over all their tombstones. The count is
        // then left unchanged, which is safe: a count that is too high only prevents a gap.
        let is_unsplittable = segment.is_some_and(|it| is_truncated_form(&it.start, key));
        if !is_unsplittable {
            segments.update_count(key, KeyCount::at_most_one_less);
        }
        segments.sampler.add(key);
    }

    /// Records a range tombstone whose keys are also passed to [`Self::track_deleted`].
    pub(in crate::store::read) fn track_range_of_known_keys(&self, range: KeyRange) {
        self.segments.write().range_tombstones.push(range);
    }

    /// Records a range tombstone from `first` to `last` whose keys are not tracked one by one. The
    /// segments that it overlaps must be counted again.
    pub(in crate::store::read) fn track_range_of_unknown_keys(&self, first: &[u8], last: &[u8]) {
        let mut segments = self.segments.write();
        let from = segments.index_containing(first).unwrap_or(0);
        let to = segments.index_after(last);
        for Segment { keys, .. } in segments.list.get_mut(from..to).unwrap_or_default() {
            if !matches!(keys, KeyCount::EmptySince(_)) {
                *keys = KeyCount::UNCOUNTED;
            }
        }
        segments.has_uncounted = true;
        // Three borders make two segments, which is the minimum for a gap.
        for border in [first, last, &successor(last)] {
            segments.sampler.choose(border);
        }
        segments.range_tombstones.push(KeyRange::spanning(Bytes::copy_from_slice(first), last));
    }

    /// Adds the new borders, and counts the keys of the segments that may be empty. The writer
    /// calls it when `reads` sees all tracked changes. `revision` is the store's newest revision.
    pub fn settle(&self, reads: &dyn Reads, revision: i64) -> Result<(), Fault> {
        let mut segments = self.segments.write();
        let uncounted = segments.add_borders();
        let range_tombstones = std::mem::take(&mut segments.range_tombstones);
        // Readers must not wait for the disk, so the lock is not held during the counting.
        drop(segments);

        // When a seek lands inside a range tombstone, RocksDB steps over all later rows that the
        // tombstone covers, regardless of the cursor's bound. To pay that cost only once, the
        // segments under one tombstone share a cursor.
        let share_tombstone = |one: &UncountedSegment, next: &UncountedSegment| {
            range_tombstones.iter().any(|tombstone| {
                tombstone.contains(one.range.start()) && tombstone.contains(next.range.start())
            })
        };
        for run in uncounted.chunk_by(share_tombstone) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let end = last.range.end().map(AsRef::as_ref);
            let mut cursor = reads.cursor(self.column, first.range.start(), end)?;
            for UncountedSegment { index, range } in run {
                let keys = count_keys(cursor.as_mut(), range, revision)?;
                if let Some(segment) = self.segments.write().list.get_mut(*index) {
                    segment.keys = keys;
                }
            }
        }
        Ok(())
    }

    /// Returns the first gap in `order` that overlaps `range` and contains no keys at `revision`.
    /// The gap may extend beyond the range.
    pub(crate) fn first_gap(
        &self,
        order: Order,
        range: &KeyRange,
        revision: i64,
    ) -> Option<KeyRange> {
        let segments = self.segments.read();
        let list = &segments.list;
        let from = segments.index_containing(range.start()).unwrap_or(0);
        let to = range.end().map_or(list.len(), |end| list.partition_point(|it| it.start < *end));
        let overlapping = list.get(from..to)?;
        let is_empty = |segment: &Segment| segment.keys.is_empty_at(revision);
        // A segment with keys forms a run of its own, which is too short to be a gap.
        let mut runs = overlapping.chunk_by(|a, b| is_empty(a) && is_empty(b));
        let is_gap = |run: &&[Segment]| run.len() >= GAP_SEGMENTS_MIN;
        let run = match order {
            Order::Ascending => runs.find(is_gap),
            Order::Descending => runs.rfind(is_gap),
        }?;
        // The gap ends where the next segment begins, even if that segment is outside `range`.
        let next = list.get(segments.index_after(&run.last()?.start));
        let end = next.map(|it| it.start.clone());
        Some(KeyRange::between(run.first()?.start.clone(), end))
    }
}

impl Segments {
    /// The index of the first segment that begins after `key`, or the length of the list.
    fn index_after(&self, key: &[u8]) -> usize {
        self.list.partition_point(|segment| segment.start.as_ref() <= key)
    }

    /// The index of the segment that contains `key`; `None` if `key` is before the first border.
    fn index_containing(&self, key: &[u8]) -> Option<usize> {
        self.index_after(key).checked_sub(1)
    }

    /// Applies `update` to the count of the segment that contains `key`, if there is one.
    fn update_count(&mut self, key: &[u8], update: impl FnOnce(KeyCount) -> KeyCount) {
        let index = self.index_containing(key);
        if let Some(Segment { keys, .. }) = index.and_then(|index| self.list.get_mut(index)) {
            *keys = update(*keys);
            self.has_uncounted |= *keys == KeyCount::UNCOUNTED;
        }
    }

    /// Splits the segments at the borders that the sampler has chosen. Returns the segments that
    /// have to be counted.
    fn add_borders(&mut self) -> Vec<UncountedSegment> {
        let borders = self.sampler.take();
        if self.list.len() + borders.len() > SEGMENTS_MAX {
            self.merge_pairs();
        }
        for border in borders {
            self.split(border);
        }
        if !self.has_uncounted {
            return Vec::new();
        }
        self.has_uncounted = false;
        let mut uncounted = Vec::new();
        for (index, segment) in self.list.iter().enumerate() {
            if segment.keys == KeyCount::UNCOUNTED {
                let end = self.list.get(index + 1).map(|next| next.start.clone());
                let range = KeyRange::between(segment.start.clone(), end);
                uncounted.push(UncountedSegment { index, range });
            }
        }
        uncounted
    }

    /// Adds a border at `start`. Both parts of an empty segment stay empty; the parts of any other
    /// segment have to be counted.
    fn split(&mut self, start: Bytes) {
        let index = self.index_after(&start);
        let containing = index.checked_sub(1).and_then(|index| self.list.get_mut(index));
        let keys = match containing {
            Some(old) if old.start == start => return,
            Some(old) if matches!(old.keys, KeyCount::EmptySince(_)) => old.keys,
            Some(old) => {
                old.keys = KeyCount::UNCOUNTED;
                KeyCount::UNCOUNTED
            }
            None => KeyCount::UNCOUNTED,
        };
        self.has_uncounted |= keys == KeyCount::UNCOUNTED;
        self.list.insert(index, Segment { start, keys });
    }

    /// Halves the number of segments by removing every second border.
    fn merge_pairs(&mut self) {
        let merge = |pair: &[Segment]| {
            let keys = pair.iter().map(|segment| segment.keys).reduce(KeyCount::plus)?;
            Some(Segment { start: pair.first()?.start.clone(), keys })
        };
        self.list = self.list.chunks(2).filter_map(merge).collect();
    }
}
