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

use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// Deletes from one border to the next, on average. Stepping over that many tombstones takes about
/// as long as opening a cursor.
const DELETES_PER_BORDER: u64 = 64;
/// Above this number of segments, neighbours are merged in pairs. Old gaps gradually disappear in
/// this way, and RocksDB has removed their tombstones by then.
const SEGMENTS_MAX: usize = 4096;
/// The most borders that one write adds. A larger delete gets borders that are further apart.
const NEW_BORDERS_MAX: usize = SEGMENTS_MAX / 2;
/// A longer key is truncated when it becomes a border, which need not be an actual key. The borders
/// of a column therefore take at most 2.5 MiB.
const BORDER_BYTES_MAX: usize = 512;
/// Counting the keys of a segment stops at this number. The segment is counted again after that
/// many of its keys were deleted.
const COUNTED_MAX: u64 = 64;
/// The fewest segments in a gap. Skipping a single segment is not worth a second cursor.
const GAP_SEGMENTS_MIN: usize = 2;
/// 2^64 divided by the golden ratio. Its multiples are spread evenly, and serve as random numbers.
const GOLDEN_RATIO_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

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
    /// The ranges that the write which is being prepared removes, each with one tombstone.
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

/// The number of live keys in a segment, including the changes of the write that is being prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyCount {
    /// The segment has been empty since this revision.
    EmptySince(i64),
    /// One or more.
    Exactly(u64),
    /// A lower bound. When it reaches 0, the segment must be counted again.
    AtLeast(u64),
}

impl KeyCount {
    const UNCOUNTED: Self = Self::AtLeast(0);

    const fn one_more(self) -> Self {
        match self {
            Self::EmptySince(_) => Self::Exactly(1),
            Self::Exactly(keys) => Self::Exactly(keys + 1),
            Self::AtLeast(keys) => Self::AtLeast(keys + 1),
        }
    }

    const fn one_less(self, revision: i64) -> Self {
        match self {
            Self::Exactly(1) => Self::EmptySince(revision),
            Self::Exactly(keys) => Self::Exactly(keys - 1),
            Self::AtLeast(keys) => Self::AtLeast(keys.saturating_sub(1)),
            // A delete contradicts the count, so the segment is counted again.
            Self::EmptySince(_) => Self::UNCOUNTED,
        }
    }

    /// The number after the delete of a key that may not have existed. It is only a lower bound, so
    /// the segment must be counted before it can become part of a gap.
    const fn at_most_one_less(self) -> Self {
        match self {
            Self::Exactly(keys) | Self::AtLeast(keys) => Self::AtLeast(keys.saturating_sub(1)),
            Self::EmptySince(_) => self,
        }
    }

    /// The keys of two segments together.
    fn plus(self, other: Self) -> Self {
        match (self, other) {
            (Self::EmptySince(a), Self::EmptySince(b)) => Self::EmptySince(a.max(b)),
            (Self::EmptySince(_), keys) | (keys, Self::EmptySince(_)) => keys,
            (Self::Exactly(a), Self::Exactly(b)) => Self::Exactly(a + b),
            (Self::Exactly(a) | Self::AtLeast(a), Self::Exactly(b) | Self::AtLeast(b)) => {
                Self::AtLeast(a + b)
            }
        }
    }

    const fn is_empty_at(self, revision: i64) -> bool {
        matches!(self, Self::EmptySince(since) if since <= revision)
    }
}

/// Chooses the deleted keys that become borders.
#[derive(Debug, Default)]
struct Sampler {
    chosen: Vec<Bytes>,
    /// Deletes to pass before the next one is chosen.
    deletes_to_skip: u64,
    /// How often `chosen` was full and lost every second border. Each time, the distance between
    /// the following borders doubles.
    halvings: u32,
    random: u64,
}

impl Sampler {
    fn add(&mut self, key: &[u8]) {
        if let Some(deletes_to_skip) = self.deletes_to_skip.checked_sub(1) {
            self.deletes_to_skip = deletes_to_skip;
            return;
        }
        // The distance varies. With a fixed distance, if deletes alternated between two ranges, one
        // of the ranges might never get a border.
        self.random = self.random.wrapping_add(GOLDEN_RATIO_STEP);
        // The distance lies between a half and one and a half of the average.
        let distance = DELETES_PER_BORDER / 2 + (self.random >> 32) % DELETES_PER_BORDER;
        self.deletes_to_skip = distance << self.halvings;
        self.choose(key);
    }

    fn choose(&mut self, key: &[u8]) {
        if self.chosen.len() == NEW_BORDERS_MAX {
            self.chosen = self.chosen.drain(..).step_by(2).collect();
            self.halvings += 1;
        }
        self.chosen.push(Bytes::copy_from_slice(key.get(..BORDER_BYTES_MAX).unwrap_or(key)));
    }

    /// Returns the chosen borders, and goes back to the normal distance for the next write.
    fn take(&mut self) -> Vec<Bytes> {
        self.deletes_to_skip >>= self.halvings;
        self.halvings = 0;
        std::mem::take(&mut self.chosen)
    }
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

    /// Counts a deleted row of `lease_keys`. The row may not have existed: a large delete removes
    /// these rows before it completes, and is applied again after a crash.
    pub(in crate::store::read) fn track_detached(&self, key: &[u8]) {
        let mut segments = self.segments.write();
        let index = segments.count_starting_up_to(key).checked_sub(1);
        let segment = index.and_then(|index| segments.list.get(index));
        let truncated_key = key.get(..BORDER_BYTES_MAX);
        // If the segment's border is this key in truncated form, no border can split the segment,
        // and each recount would step over all its tombstones. Its number is then left unchanged,
        // which is safe: a number that is too high only prevents a gap.
        if segment.is_some_and(|segment| Some(&*segment.start) != truncated_key) {
            segments.update_count(key, KeyCount::at_most_one_less);
        }
        segments.sampler.add(key);
    }

    /// Notes a range tombstone whose keys are not tracked one by one.
    pub(in crate::store::read) fn track_detached_range(&self, first: &[u8], last: &[u8]) {
        let mut segments = self.segments.write();
        let overlapping = segments.count_starting_up_to(first).saturating_sub(1)
            ..segments.count_starting_up_to(last);
        for Segment { keys, .. } in segments.list.get_mut(overlapping).unwrap_or_default() {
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

    /// Notes a range tombstone of the write that is being prepared.
    pub(in crate::store::read) fn track_removed(&self, range: KeyRange) {
        self.segments.write().range_tombstones.push(range);
    }

    /// Adds the new borders, and counts the keys of the segments that may be empty. The writer
    /// calls it when `reads` sees all tracked changes. `revision` is the store's newest revision.
    pub fn settle(&self, reads: &dyn Reads, revision: i64) -> Result<(), Fault> {
        let mut segments = self.segments.write();
        let uncounted = segments.add_borders();
        let range_tombstones = std::mem::take(&mut segments.range_tombstones);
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
            // Readers must not wait for the disk, so this holds no lock.
            let end = last.range.end().map(AsRef::as_ref);
            let mut cursor = reads.cursor(self.column, first.range.start(), end)?;
            for UncountedSegment { index, range } in run {
                let keys = count(cursor.as_mut(), range, revision)?;
                if let Some(segment) = self.segments.write().list.get_mut(*index) {
                    segment.keys = keys;
                }
            }
        }
        Ok(())
    }

    /// Returns the first gap in `order` that overlaps `range` and contains no keys at `revision`.
    /// The gap may extend beyond the range.
    pub(crate) fn first(&self, order: Order, range: &KeyRange, revision: i64) -> Option<KeyRange> {
        let segments = self.segments.read();
        let list = &segments.list;
        let from = segments.count_starting_up_to(range.start()).saturating_sub(1);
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
        let next = list.get(segments.count_starting_up_to(&run.last()?.start));
        Some(KeyRange::between(run.first()?.start.clone(), next.map(|it| it.start.clone())))
    }
}

impl Segments {
    /// The number of segments that begin at or before `key`.
    fn count_starting_up_to(&self, key: &[u8]) -> usize {
        self.list.partition_point(|segment| segment.start.as_ref() <= key)
    }

    /// Applies `update` to the count of the segment that contains `key`, if there is one.
    fn update_count(&mut self, key: &[u8], update: impl FnOnce(KeyCount) -> KeyCount) {
        let index = self.count_starting_up_to(key).checked_sub(1);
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
        let index = self.count_starting_up_to(&start);
        let mut keys = KeyCount::UNCOUNTED;
        match index.checked_sub(1).and_then(|index| self.list.get_mut(index)) {
            Some(old) if old.start == start => return,
            Some(old) if matches!(old.keys, KeyCount::EmptySince(_)) => keys = old.keys,
            Some(old) => old.keys = KeyCount::UNCOUNTED,
            None => {}
        }
        self.has_uncounted |= keys == KeyCount::UNCOUNTED;
        self.list.insert(index, Segment { start, keys });
    }

    fn merge_pairs(&mut self) {
        let merge = |pair: &[Segment]| {
            let keys = pair.iter().map(|segment| segment.keys).reduce(KeyCount::plus)?;
            Some(Segment { start: pair.first()?.start.clone(), keys })
        };
        self.list = self.list.chunks(2).filter_map(merge).collect();
    }
}

/// Counts the keys of `range`, up to [`COUNTED_MAX`]. `cursor` must not have passed any of them.
fn count(cursor: &mut dyn Cursor, range: &KeyRange, revision: i64) -> Result<KeyCount, Fault> {
    if cursor.row().is_some_and(|(key, _)| key < range.start()) {
        cursor.seek(range.start())?;
    }
    let mut keys = 0;
    while cursor.row().is_some_and(|(key, _)| range.contains(key)) {
        keys += 1;
        if keys == COUNTED_MAX {
            return Ok(KeyCount::AtLeast(keys));
        }
        cursor.advance()?;
    }
    Ok(if keys == 0 { KeyCount::EmptySince(revision) } else { KeyCount::Exactly(keys) })
}
