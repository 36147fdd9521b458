//! Counts the keys in a range without reading each key.
//!
//! Neighbouring keys form *chunks* of about 128 keys. The column `counts` stores the number of keys
//! in each chunk, and a copy is kept in memory (`chunks.rs`). The count of a range is the sum of
//! the chunks that lie entirely in it, plus the keys that are read from the two chunks at its ends.
//!
//! Example: chunks begin at the keys `""`, `d` and `k`, and contain 100, 120 and 90 keys. The range
//! from `b` to `m` contains all 120 keys of the second chunk, the first chunk's keys from `b` on,
//! and the third chunk's keys before `m`.
//!
//! The numbers in memory describe the newest revision. If a reader sees another revision, the count
//! is corrected with the column `births`, which lists the creations and deletions of keys.
//!
//! [`Counts`] sees every mutation, so it also owns the *gaps*: ranges whose keys were all deleted,
//! and which scans skip. `column_gaps.rs` maintains them.

use std::collections::BTreeMap;

use metastore_domain::{Fault, KeyRange, Mutation, Order};
use parking_lot::RwLock;

use super::births::net_created_between;
use super::chunks::{Chunk, Chunks, Merged, Place};
use super::column_gaps::ColumnGaps;
use super::deleted::gaps::Gaps;
use super::deleted::live::CursorSource;
use crate::disk::faults::damaged;
use crate::store::batch::Batch;
use crate::store::codec::{self, encode_number, row_of_latest};
use crate::store::columns::Column;
use crate::store::engine::{Engine, Reads};
use crate::store::state::StateRow;

/// The key counts of all chunks. Only the writing thread updates them; all threads read them.
#[derive(Debug, Default)]
pub struct Counts {
    counted: RwLock<ChunksAtRevision>,
    gaps: ColumnGaps,
}

/// The chunks as they are after a revision.
#[derive(Debug, Default)]
struct ChunksAtRevision {
    revision: i64,
    chunks: Chunks,
}

/// How a batch changes the key count of each chunk.
#[derive(Debug, Default)]
pub struct ChunkChanges {
    /// A `Place` is the position of a chunk in memory. It is valid until the next split or merge.
    by_chunk: BTreeMap<Place, i64>,
}

impl ChunkChanges {
    /// Adds `difference` to the change of the chunk that contains `key`.
    fn add(&mut self, chunks: &Chunks, key: &[u8], difference: i64) {
        // The keys of a range delete ascend, so most are in the last chunk that has changed.
        if let Some(last) = self.by_chunk.last_entry()
            && chunks.contains(*last.key(), key)
        {
            *last.into_mut() += difference;
        } else {
            *self.by_chunk.entry(chunks.place_of(key)).or_default() += difference;
        }
    }
}

/// A range, divided at the borders of chunks.
struct DividedRange {
    /// The revision at which `keys_in_whole_chunks` is exact.
    revision: i64,
    /// The parts of the range in the chunks at its ends. Their keys must be read.
    partial_ends: Vec<KeyRange>,
    /// The part that consists of whole chunks.
    whole_chunks: KeyRange,
    /// The number of keys in `whole_chunks`.
    keys_in_whole_chunks: i64,
}

impl Counts {
    /// Loads the numbers from the column `counts` at startup, and forgets all gaps.
    pub fn load(&self, reads: &dyn Reads) -> Result<(), Fault> {
        let state = StateRow::read(reads)?;
        let mut chunks = Vec::new();
        let mut cursor = reads.scan(Column::Counts, &[], None)?;
        let mut total = 0i64;
        while let Some((start, row)) = cursor.row() {
            let keys = codec::decode_number(row).filter(|keys| *keys >= 0);
            let keys = keys.ok_or_else(|| codec::damaged_row(Column::Counts, start))?;
            total = total.checked_add(keys).ok_or_else(impossible_sum_fault)?;
            chunks.push(Chunk { start: start.into(), keys });
            cursor.advance()?;
        }
        if chunks.first().is_none_or(|first| !first.start.is_empty()) {
            // The first chunk has no row until its number changes. It contains all keys that the
            // other chunks do not.
            let rest = state.totals.live_rows.checked_sub(total).filter(|rest| *rest >= 0);
            let keys = rest.ok_or_else(impossible_sum_fault)?;
            chunks.insert(0, Chunk { start: [].into(), keys });
        }
        *self.counted.write() =
            ChunksAtRevision { revision: state.revision, chunks: Chunks::new(chunks) };
        self.gaps.clear();
        Ok(())
    }

    /// The gaps in the column `latest`. [`Self::track`] keeps them up to date.
    pub const fn gaps(&self) -> &Gaps {
        &self.gaps.latest
    }

    /// The gaps in the column `lease_keys`.
    pub(super) const fn lease_gaps(&self) -> &Gaps {
        &self.gaps.lease_keys
    }

    /// Calls [`Gaps::settle`] for both columns.
    pub fn settle_gaps(&self, reads: &dyn Reads, revision: i64) -> Result<(), Fault> {
        self.gaps.settle(reads, revision)
    }

    /// Returns the source of cursors on the column `latest` that skip the gaps.
    fn latest_cursors<'r>(&'r self, reads: &'r dyn Reads) -> CursorSource<'r> {
        CursorSource { reads, column: Column::Latest, gaps: Some(self.gaps()) }
    }

    /// Records in `changes` how a mutation changes the key counts, and updates the gaps. `reads`
    /// sees the rows written so far, and `batch` will hold the mutation. Before a batch first
    /// creates or deletes a key, this also splits large chunks and merges sparse chunks, and adds
    /// their rows to `batch`.
    pub fn track(
        &self,
        changes: &mut ChunkChanges,
        mutation: &Mutation,
        reads: &dyn Reads,
        batch: &mut Batch,
    ) -> Result<(), Fault> {
        self.gaps.track(mutation);
        // `LogBirth` records both the creation and the deletion of a key.
        let Mutation::LogBirth { key, born, .. } = mutation else { return Ok(()) };
        if changes.by_chunk.is_empty() {
            // Split and merge only while `changes` is empty: both shift the places of chunks.
            self.split_large(reads, batch)?;
            self.merge_sparse(batch);
        }
        let difference = if *born { 1 } else { -1 };
        changes.add(&self.counted.read().chunks, key, difference);
        Ok(())
    }

    /// Adds the rows of all changed chunks to the batch.
    pub fn put_changes(&self, changes: &ChunkChanges, batch: &mut Batch) {
        let chunks = &self.counted.read().chunks;
        for (place, change) in &changes.by_chunk {
            if let Some(Chunk { start, keys }) = chunks.get(*place) {
                batch.put(Column::Counts, &[start], &[&encode_number(keys + change)]);
            }
        }
    }

    /// Updates the numbers in memory after the batch was written. `revision` is the store's
    /// revision after that batch.
    pub fn apply_changes(&self, changes: &ChunkChanges, revision: i64) {
        let mut counted = self.counted.write();
        counted.revision = revision;
        for (place, change) in &changes.by_chunk {
            counted.chunks.add(*place, *change);
        }
    }

    /// Counts the keys of `range` as `reads` sees them, which is at `revision`. `newest` must also
    /// see all later writes, because the numbers in memory may already include them.
    pub(crate) fn count(
        &self,
        range: &KeyRange,
        reads: &dyn Reads,
        revision: i64,
        newest: &dyn Reads,
    ) -> Result<i64, Fault> {
        let cursors = self.latest_cursors(reads);
        let divided = self.counted.read().divide(range);
        let Some(divided) = divided else { return count_live(cursors, range) };
        let mut count = divided.keys_in_whole_chunks;
        for end in &divided.partial_ends {
            count += count_live(cursors, end)?;
        }
        if divided.revision <= revision {
            // The numbers may be older than the reader, so add the changes that they lack.
            count += net_created_between(reads, &divided.whole_chunks, divided.revision, revision)?;
        } else {
            // The numbers are newer than the reader, so subtract the changes that it does not see.
            count -=
                net_created_between(newest, &divided.whole_chunks, revision, divided.revision)?;
            if StateRow::read(newest)?.compacted > revision {
                // A compaction may have removed rows of `births` that the difference needs.
                return count_live(cursors, range);
            }
        }
        Ok(count)
    }

    /// Merges the chunks that contain too few keys, and updates the rows.
    fn merge_sparse(&self, batch: &mut Batch) {
        self.counted.write().chunks.merge_sparse(|change| match change {
            Merged::Removed(chunk) => batch.delete(Column::Counts, &[&chunk.start]),
            Merged::Grown(chunk) => put_chunk(batch, chunk),
        });
    }

    /// Splits the chunks that contain too many keys. It reads their keys to find the new borders.
    fn split_large(&self, reads: &dyn Reads, batch: &mut Batch) -> Result<(), Fault> {
        loop {
            let large = self.counted.write().chunks.find_large();
            let Some((place, range)) = large else { return Ok(()) };
            let mut parts = vec![Chunk { start: range.start().as_ref().into(), keys: 0 }];
            visit_live(self.latest_cursors(reads), &range, &mut |key| match parts.last_mut() {
                Some(last) if !last.is_full() => last.keys += 1,
                _ => parts.push(Chunk { start: key.into(), keys: 1 }),
            })?;
            for part in &parts {
                put_chunk(batch, part);
            }
            self.counted.write().chunks.split(place, parts);
        }
    }
}

/// Writes the column `counts` of a store that has no chunks yet. Returns the number of keys.
pub(crate) fn write_chunks(engine: &dyn Engine) -> Result<i64, Fault> {
    const BATCH_BYTES: usize = 1 << 20;
    let mut batch = Batch::default();
    let mut chunk = Chunk { start: [].into(), keys: 0 };
    let mut total = 0;
    let mut cursor = engine.newest().scan(Column::Latest, &[], None)?;
    while let Some((key, _row)) = cursor.row() {
        if chunk.is_full() {
            put_chunk(&mut batch, &chunk);
            chunk = Chunk { start: key.into(), keys: 0 };
            if batch.encoded_bytes() > BATCH_BYTES {
                engine.write(&std::mem::take(&mut batch))?;
            }
        }
        chunk.keys += 1;
        total += 1;
        cursor.advance()?;
    }
    put_chunk(&mut batch, &chunk);
    engine.write(&batch)?;
    Ok(total)
}

fn put_chunk(batch: &mut Batch, chunk: &Chunk) {
    batch.put(Column::Counts, &[&chunk.start], &[&encode_number(chunk.keys)]);
}

fn count_live(cursors: CursorSource<'_>, range: &KeyRange) -> Result<i64, Fault> {
    let mut count = 0;
    visit_live(cursors, range, &mut |_key| count += 1)?;
    Ok(count)
}

fn visit_live(
    cursors: CursorSource<'_>,
    range: &KeyRange,
    visit: &mut dyn FnMut(&[u8]),
) -> Result<(), Fault> {
    if range.is_empty() {
        return Ok(());
    }
    // The cursor requires a range with an end, so a single key is converted to one.
    let single = range.as_single().map(|key| KeyRange::spanning(key.clone(), key));
    let mut cursor = cursors.cursor(Order::Ascending, single.as_ref().unwrap_or(range))?;
    while let Some((key, row)) = cursor.row() {
        visit(row_of_latest(key, row)?.key);
        cursor.advance()?;
    }
    Ok(())
}

impl ChunksAtRevision {
    /// Divides `range` into whole chunks and its two ends. Returns `None` if no whole chunk lies in
    /// the range, in which case all its keys must be read.
    fn divide(&self, range: &KeyRange) -> Option<DividedRange> {
        if range.as_single().is_some() {
            return None;
        }
        let chunks = &self.chunks;
        let start_chunk = chunks.place_of(range.start());
        let end_chunk = range.end().map_or(chunks.end(), |end| chunks.place_of(end));
        let starts_at_border = *chunks.get(start_chunk)?.start == **range.start();
        let first_whole_chunk =
            if starts_at_border { start_chunk } else { chunks.next(start_chunk) };
        if first_whole_chunk >= end_chunk {
            return None;
        }
        let whole_start_key = chunks.start(first_whole_chunk)?;
        let whole_end_key = chunks.start(end_chunk);
        let mut partial_ends = Vec::new();
        if !starts_at_border {
            partial_ends
                .push(KeyRange::between(range.start().clone(), Some(whole_start_key.clone())));
        }
        if let Some(whole_end_key) = &whole_end_key {
            partial_ends.push(range.starting_at(whole_end_key.clone()));
        }
        Some(DividedRange {
            revision: self.revision,
            partial_ends,
            whole_chunks: KeyRange::between(whole_start_key, whole_end_key),
            keys_in_whole_chunks: chunks.keys_between(first_whole_chunk, end_chunk),
        })
    }
}

fn impossible_sum_fault() -> Fault {
    damaged("the data in column counts: the chunks have more keys than the store")
        .into_damaged_rows()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use metastore_domain::{Revision, Version};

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
    fn a_split_writes_only_the_rows_of_its_own_chunks() {
        let engine = MemoryEngine::default();
        let mut batch = Batch::default();
        let at = Revision::start_of(2);
        for key in 0..384_u16 {
            let version = Version::encode(2, at, 1, b"", 0);
            batch.add(&Mutation::SetLive { key: key.to_be_bytes().to_vec().into(), version });
        }
        batch.put(Column::Counts, &[b""], &[&encode_number(384)]);
        for start in 10..200 {
            batch.put(Column::Counts, &[&[start]], &[&encode_number(128)]);
        }
        engine.write(&batch).unwrap();
        let counts = Counts::default();
        let mut batch = Batch::default();
        counts.load(engine.newest()).unwrap();
        let birth = Mutation::LogBirth { at, key: "a".into(), born: true };
        counts.track(&mut ChunkChanges::default(), &birth, engine.newest(), &mut batch).unwrap();
        assert_eq!(batch.iter().count(), 3);
    }

    #[test]
    fn long_keys_get_fewer_chunks_and_are_counted_exactly() {
        const KEYS: u16 = 3000;
        let key =
            |number: u16| Bytes::from([&[7; (16 << 10) - 2][..], &number.to_be_bytes()].concat());
        let engine = MemoryEngine::default();
        let mut batch = Batch::default();
        let version = Version::encode(2, Revision::start_of(2), 1, b"", 0);
        for number in 0..KEYS {
            batch.add(&Mutation::SetLive { key: key(number), version: version.clone() });
        }
        engine.write(&batch).unwrap();
        write_chunks(&engine).unwrap();
        let counts = Counts::default();
        let reads = engine.newest();
        counts.load(reads).unwrap();
        let chunks_from_second = {
            let chunks = &counts.counted.read().chunks;
            let places =
                std::iter::successors(Some(chunks.place_of(&[])), |it| Some(chunks.next(*it)));
            places.map_while(|it| Some(chunks.get(it)?.keys)).skip(1).collect::<Vec<_>>()
        };
        assert_eq!(chunks_from_second, [1024, 1024, 824]);
        let range = KeyRange::between(key(100), Some(key(2900)));
        let revision = StateRow::read(reads).unwrap().revision;
        assert_eq!(counts.count(&range, reads, revision, reads).unwrap(), 2800);
    }

    #[test]
    fn impossible_numbers_are_refused() {
        assert!(load(&[("", 3), ("k", 0)]).is_ok());
        assert!(load(&[("", -1)]).is_err(), "fewer keys than none");
        assert!(load(&[("", i64::MAX), ("k", 1)]).is_err(), "more keys than a number can hold");
        assert!(load(&[("k", 1)]).is_err(), "more keys in chunks than in the store");
    }
}
