//! The number of keys in a range, without reading each key.
//!
//! Neighbouring keys form chunks of about 128 keys. The column `counts` has the number of keys in
//! each chunk, and memory has the same numbers with their sums. The count of a range is the sum of
//! the chunks that lie in it, plus the keys that are read from the two chunks at its ends.
//!
//! Example: chunks begin at the keys `""`, `d` and `k`, and have 100, 120 and 90 keys. The range
//! from `b` to `m` has all 120 keys of the second chunk, those of the first one from `b` on, and
//! those of the third one before `m`.
//!
//! The numbers in memory are those of the newest revision. A reader may see an older one. Then the
//! column `births` says what has changed between the two.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::RwLock;

use super::births::born_between;
use super::deleted::gaps::Gaps;
use super::deleted::live::Live;
use super::fenwick::Fenwick;
use crate::disk::faults::damaged;
use crate::domain::{Fault, KeyRange, Mutation, Order};
use crate::store::batch::Batch;
use crate::store::codec::{self, encode_number, row_of_latest};
use crate::store::columns::Column;
use crate::store::engine::{Engine, Reads};
use crate::store::state::StateRow;

/// A chunk with more keys than this is split.
const CHUNK_KEYS_MAX: i64 = 256;
/// The number of keys in the chunks that a split makes.
const CHUNK_KEYS: usize = 128;
/// Empty chunks are merged into their neighbours when there are 64 of them.
const EMPTY_CHUNKS_MAX: usize = 64;

/// The key counts of all chunks. The consensus thread changes them, and all threads read them.
#[derive(Debug, Default)]
pub struct Counts {
    chunks: RwLock<Chunks>,
    gaps: Gaps,
}

#[derive(Debug, Default)]
struct Chunks {
    revision: i64,
    /// The first key of each chunk, ascending. That of the first chunk is the empty key.
    starts: Vec<Bytes>,
    /// The number of keys in each chunk.
    keys: Vec<i64>,
    sums: Fenwick,
    /// Whether a chunk may have more than [`CHUNK_KEYS_MAX`] keys.
    may_have_large: bool,
    /// About the number of chunks without keys.
    empty: usize,
}

/// How a batch changes the key count of each chunk, by the index of the chunk.
#[derive(Debug, Default)]
pub struct ChunkChanges {
    changes: BTreeMap<usize, i64>,
}

/// A range, cut at the borders of chunks.
struct Cover {
    revision: i64,
    /// The parts of the range in the chunks at its ends. Their keys must be read.
    ends: Vec<KeyRange>,
    /// The part that consists of whole chunks.
    whole: KeyRange,
    /// The number of keys in `whole`.
    whole_keys: i64,
}

impl Counts {
    /// Reads the column at a start.
    pub fn load(&self, reads: &dyn Reads) -> Result<(), Fault> {
        let state = StateRow::read(reads)?;
        let mut chunks = Chunks { revision: state.revision, ..Chunks::default() };
        let mut cursor = reads.cursor(Column::Counts, &[], None)?;
        let mut total = 0i64;
        while let Some((start, row)) = cursor.row() {
            let keys = codec::decode_number(row).filter(|keys| *keys >= 0);
            let keys = keys.ok_or_else(|| codec::damaged_row(Column::Counts, start))?;
            total = total.checked_add(keys).ok_or_else(impossible_sum)?;
            chunks.starts.push(Bytes::copy_from_slice(start));
            chunks.keys.push(keys);
            cursor.advance()?;
        }
        if chunks.starts.first().is_none_or(|first| !first.is_empty()) {
            // The first chunk has no row until its number changes.
            let rest = state.totals.live_rows.checked_sub(total).filter(|rest| *rest >= 0);
            chunks.starts.insert(0, Bytes::new());
            chunks.keys.insert(0, rest.ok_or_else(impossible_sum)?);
        }
        chunks.sums = Fenwick::new(&chunks.keys);
        chunks.may_have_large = true;
        *self.chunks.write() = chunks;
        self.gaps.clear();
        Ok(())
    }

    /// Where keys were deleted and none is left. [`Self::track`] keeps them up to date.
    pub const fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Records in `changes` how a mutation changes the key counts. `reads` sees the rows written so
    /// far, and `batch` will hold the mutation.
    pub fn track(
        &self,
        changes: &mut ChunkChanges,
        mutation: &Mutation,
        reads: &dyn Reads,
        batch: &mut Batch,
    ) -> Result<(), Fault> {
        if let Mutation::LogBirth { at, key, born } = mutation {
            self.gaps.track(key, *born, at.main);
            if changes.changes.is_empty() {
                // Split and merge only while `changes` is empty: both shift the indexes of chunks.
                self.split_large(reads, batch)?;
                self.chunks.write().merge_empty(batch);
            }
            let (chunks, change) = (self.chunks.read(), if *born { 1 } else { -1 });
            // The keys of a range delete ascend, so most are in the last chunk that has changed.
            match changes.changes.last_entry().filter(|last| chunks.has(*last.key(), key)) {
                Some(last) => *last.into_mut() += change,
                None => *changes.changes.entry(chunks.chunk_of(key)).or_default() += change,
            }
        }
        Ok(())
    }

    /// Adds the rows of all changed chunks to the batch.
    pub fn put_changes(&self, changes: &ChunkChanges, batch: &mut Batch) {
        let chunks = self.chunks.read();
        for (chunk, change) in &changes.changes {
            if let (Some(start), Some(keys)) = (chunks.starts.get(*chunk), chunks.keys.get(*chunk))
            {
                batch.put(Column::Counts, &[start], &[&encode_number(keys + change)]);
            }
        }
    }

    /// Changes the numbers in memory after the batch was written. `revision` is the newest one now.
    pub fn apply_changes(&self, changes: &ChunkChanges, revision: i64) {
        let mut chunks = self.chunks.write();
        chunks.revision = revision;
        for (chunk, change) in &changes.changes {
            chunks.add(*chunk, *change);
        }
    }

    /// The number of keys of `range` in `reads`, whose newest revision is `revision`. `newest` sees
    /// what was written since.
    pub(crate) fn count(
        &self,
        range: &KeyRange,
        reads: &dyn Reads,
        revision: i64,
        newest: &dyn Reads,
    ) -> Result<i64, Fault> {
        let live = Live { reads, gaps: Some(&self.gaps) };
        let cover = self.chunks.read().cover(range);
        let Some(cover) = cover else { return count_live(live, range) };
        let mut count = cover.whole_keys;
        for end in &cover.ends {
            count += count_live(live, end)?;
        }
        if cover.revision <= revision {
            count += born_between(reads, &cover.whole, cover.revision, revision)?;
        } else {
            count -= born_between(newest, &cover.whole, revision, cover.revision)?;
            if StateRow::read(newest)?.compacted > revision {
                // A compaction may have removed rows of `births` that the difference needs.
                return count_live(live, range);
            }
        }
        Ok(count)
    }

    /// Splits chunks with too many keys. Reads these keys.
    fn split_large(&self, reads: &dyn Reads, batch: &mut Batch) -> Result<(), Fault> {
        loop {
            let large = self.chunks.write().find_large();
            let Some((chunk, range)) = large else { return Ok(()) };
            let mut starts = Vec::new();
            let mut seen = 0;
            visit_live(Live { reads, gaps: Some(&self.gaps) }, &range, &mut |key| {
                if seen > 0 && seen % CHUNK_KEYS == 0 {
                    starts.push(Bytes::copy_from_slice(key));
                }
                seen += 1;
            })?;
            let mut chunks = self.chunks.write();
            chunks.split(chunk, starts, seen);
            chunks.put_split(chunk, batch);
        }
    }
}

/// Writes the column of a store that has no chunks yet. Returns the number of keys.
pub(crate) fn write_chunks(engine: &dyn Engine) -> Result<i64, Fault> {
    const BATCH_BYTES: usize = 1 << 20;
    let (mut batch, mut start, mut keys, mut total) = (Batch::default(), Vec::new(), 0, 0);
    let mut cursor = engine.newest().cursor(Column::Latest, &[], None)?;
    while let Some((key, _row)) = cursor.row() {
        if keys == CHUNK_KEYS as i64 {
            batch.put(Column::Counts, &[&start], &[&encode_number(keys)]);
            (start, keys) = (key.to_vec(), 0);
            if batch.encoded_bytes() > BATCH_BYTES {
                engine.write(&std::mem::take(&mut batch))?;
            }
        }
        (keys, total) = (keys + 1, total + 1);
        cursor.advance()?;
    }
    batch.put(Column::Counts, &[&start], &[&encode_number(keys)]);
    engine.write(&batch).map(|()| total)
}

fn count_live(live: Live<'_>, range: &KeyRange) -> Result<i64, Fault> {
    let mut count = 0;
    visit_live(live, range, &mut |_key| count += 1)?;
    Ok(count)
}

fn visit_live(live: Live<'_>, range: &KeyRange, visit: &mut dyn FnMut(&[u8])) -> Result<(), Fault> {
    if range.is_empty() {
        return Ok(());
    }
    let single = range.as_single().map(|key| KeyRange::spanning(key.clone(), key));
    let mut cursor = live.cursor(Order::Ascending, single.as_ref().unwrap_or(range))?;
    while let Some((key, row)) = cursor.row() {
        visit(row_of_latest(key, row)?.key);
        cursor.advance()?;
    }
    Ok(())
}

impl Chunks {
    /// The index of the chunk that `key` belongs to.
    fn chunk_of(&self, key: &[u8]) -> usize {
        self.starts.partition_point(|start| start.as_ref() <= key).saturating_sub(1)
    }

    fn has(&self, chunk: usize, key: &[u8]) -> bool {
        let begins_after = |chunk| self.starts.get(chunk).is_none_or(|it: &Bytes| it[..] > *key);
        !begins_after(chunk) && begins_after(chunk + 1)
    }

    fn add(&mut self, chunk: usize, change: i64) {
        if let Some(keys) = self.keys.get_mut(chunk) {
            *keys += change;
            self.may_have_large |= *keys > CHUNK_KEYS_MAX;
            self.empty += usize::from(*keys == 0);
            self.sums.add(chunk, change);
        }
    }

    /// `None` when no whole chunk lies in the range: then all its keys must be read.
    fn cover(&self, range: &KeyRange) -> Option<Cover> {
        if range.as_single().is_some() {
            return None;
        }
        let first = self.chunk_of(range.start());
        let last = range.end().map_or(self.starts.len(), |end| self.chunk_of(end));
        let starts_whole = self.starts.get(first) == Some(range.start());
        let from = if starts_whole { first } else { first + 1 };
        let start = self.starts.get(from)?;
        if from >= last {
            return None;
        }
        let mut ends = Vec::new();
        if !starts_whole {
            ends.push(KeyRange::between(range.start().clone(), Some(start.clone())));
        }
        let until = self.starts.get(last);
        if let Some(until) = until {
            ends.push(range.starting_at(until.clone()));
        }
        Some(Cover {
            revision: self.revision,
            ends,
            whole: KeyRange::between(start.clone(), until.cloned()),
            whole_keys: self.sums.sum_of_first(last) - self.sums.sum_of_first(from),
        })
    }

    /// A chunk with too many keys, and its range.
    fn find_large(&mut self) -> Option<(usize, KeyRange)> {
        if !self.may_have_large {
            return None;
        }
        let large = self.keys.iter().position(|keys| *keys > CHUNK_KEYS_MAX);
        self.may_have_large = large.is_some();
        let chunk = large?;
        let start = self.starts.get(chunk)?.clone();
        Some((chunk, KeyRange::between(start, self.starts.get(chunk + 1).cloned())))
    }

    /// Merges each empty chunk into its predecessor, once 64 chunks are empty. The first chunk
    /// stays.
    fn merge_empty(&mut self, batch: &mut Batch) {
        if self.empty < EMPTY_CHUNKS_MAX {
            return;
        }
        self.empty = 0;
        let mut is_first = true;
        let stays: Vec<bool> =
            self.keys.iter().map(|keys| std::mem::take(&mut is_first) || *keys != 0).collect();
        for (start, _) in self.starts.iter().zip(&stays).filter(|(_, stays)| !**stays) {
            batch.delete(Column::Counts, &[start]);
        }
        let mut staying = stays.iter();
        self.starts.retain(|_| staying.next() == Some(&true));
        let mut staying = stays.iter();
        self.keys.retain(|_| staying.next() == Some(&true));
        self.sums = Fenwick::new(&self.keys);
    }

    /// Splits a chunk that has `seen` keys. Each key of `starts` begins a new chunk.
    fn split(&mut self, chunk: usize, starts: Vec<Bytes>, seen: usize) {
        let full = starts.len();
        let rest = seen - full * CHUNK_KEYS;
        let full = std::iter::repeat_n(CHUNK_KEYS as i64, full);
        let keys: Vec<i64> = full.chain([rest as i64]).collect();
        self.keys.splice(chunk..=chunk, keys);
        self.starts.splice(chunk + 1..chunk + 1, starts);
        self.sums = Fenwick::new(&self.keys);
    }

    /// Adds the rows of the chunks that a split has made. All of them but the last one have exactly
    /// [`CHUNK_KEYS`] keys.
    fn put_split(&self, chunk: usize, batch: &mut Batch) {
        for (start, keys) in self.starts.iter().zip(&self.keys).skip(chunk) {
            batch.put(Column::Counts, &[start], &[&encode_number(*keys)]);
            if *keys != CHUNK_KEYS as i64 {
                break;
            }
        }
    }
}

fn impossible_sum() -> Fault {
    damaged("the data in column counts: the chunks have more keys than the store").of_rows()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::engine::Engine;
    use crate::store::engine::memory::MemoryEngine;

    /// Loads chunks with these first keys and numbers of keys.
    fn load(chunks: &[(&str, i64)]) -> Result<(), Fault> {
        let mut batch = Batch::default();
        for (start, keys) in chunks {
            batch.put(Column::Counts, &[start.as_bytes()], &[&encode_number(*keys)]);
        }
        let engine = MemoryEngine::default();
        engine.write(&batch)?;
        Counts::default().load(engine.newest())
    }

    #[test]
    fn impossible_numbers_are_refused() {
        assert!(load(&[("", 3), ("k", 0)]).is_ok());
        assert!(load(&[("", -1)]).is_err(), "fewer keys than none");
        assert!(load(&[("", i64::MAX), ("k", 1)]).is_err(), "more keys than a number can hold");
        assert!(load(&[("k", 1)]).is_err(), "more keys in chunks than in the store");
    }
}
