//! Records the store's revision after each raft log entry. Backups need these revisions for the log
//! entries that they store.
//!
//! An entry raises the revision by one or not at all, so one bit describes it. The bits are written
//! in the same batch as the entry's changes, so they are correct after a crash and in a snapshot.
//! Each row of the column `meta` describes up to 256 entries. The rows form a ring in which new
//! rows overwrite the oldest, so nothing has to delete them.

use std::ops::RangeInclusive;

use metastore_domain::Fault;

use crate::store::batch::Batch;
use crate::store::columns::Column;
use crate::store::engine::Reads;

/// The keys of all rows begin with this prefix.
const KEY_PREFIX: &[u8] = b"revisions/";
/// The exclusive end of the keys with that prefix: `0` follows `/` in ASCII.
const KEYS_END: &[u8] = b"revisions0";
const ROW_ENTRIES: u64 = 256;

/// The revisions of consecutive entries. A row never crosses a multiple of [`ROW_ENTRIES`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Row {
    first_index: u64,
    entries: u64,
    revision_before: i64,
    /// A bit for each entry, the lowest bit first. It is set if the entry has raised the revision.
    raised: [u8; ROW_ENTRIES as usize / 8],
}

/// Collects the bits of applied entries.
#[derive(Debug, Default)]
pub struct EntryRevisions {
    row: Row,
    is_changed: bool,
}

impl EntryRevisions {
    /// Continues recording after the entry `applied`. Returns `None` if the revision of that entry
    /// was not recorded.
    pub fn resume(reads: &dyn Reads, applied: u64) -> Result<Option<Self>, Fault> {
        let row = Row::read(reads, applied)?.filter(|row| row.revision(applied).is_some());
        Ok(row.map(|row| Self { row, is_changed: false }))
    }

    /// Records that the entry `index` has taken the store from the revision `before` to `after`. If
    /// the entry begins a new row, the previous row is added to `batch`.
    pub fn note(&mut self, index: u64, before: i64, after: i64, batch: &mut Batch) {
        if index.is_multiple_of(ROW_ENTRIES) || index != self.row.first_index + self.row.entries {
            self.put(batch);
            self.row = Row { first_index: index, revision_before: before, ..Row::default() };
        }
        let bit = self.row.entries;
        if let Some(byte) = self.row.raised.get_mut((bit / 8) as usize) {
            *byte |= u8::from(after > before) << (bit % 8);
        }
        self.row.entries += 1;
        self.is_changed = true;
    }

    /// Adds the current row to `batch`, if it has changed since the last call.
    pub fn put(&mut self, batch: &mut Batch) {
        if std::mem::take(&mut self.is_changed) {
            let Row { first_index, entries, revision_before, raised } = self.row;
            let numbers = [first_index, entries, revision_before.cast_unsigned()];
            let numbers = numbers.map(u64::to_be_bytes);
            batch.put(Column::Meta, &[&key(first_index)], &[numbers.as_flattened(), &raised]);
        }
    }
}

/// The revision after each of these entries; `None` where it was not recorded.
pub fn read(reads: &dyn Reads, indexes: RangeInclusive<u64>) -> Result<Vec<Option<i64>>, Fault> {
    let mut revisions = Vec::new();
    let mut row = None;
    for index in indexes {
        if revisions.is_empty() || index.is_multiple_of(ROW_ENTRIES) {
            row = Row::read(reads, index)?;
        }
        revisions.push(row.and_then(|row| row.revision(index)));
    }
    Ok(revisions)
}

/// Removes all rows. This is necessary for a new cluster, in which the same indexes denote other
/// entries.
pub fn clear(batch: &mut Batch) {
    batch.delete_range(Column::Meta, KEY_PREFIX, KEYS_END);
}

/// The key of the row for the entry `index`. The ring has 65,536 rows, or 16 million entries. A log
/// of 1 GiB contains fewer entries than that.
fn key(index: u64) -> Vec<u8> {
    let [.., high, low] = (index / ROW_ENTRIES).to_be_bytes();
    [KEY_PREFIX, &[high, low]].concat()
}

impl Row {
    /// Reads the row in the ring's slot for `index`; it may describe other entries. The state
    /// machine does not depend on these rows, so a row that does not decode counts as missing.
    fn read(reads: &dyn Reads, index: u64) -> Result<Option<Self>, Fault> {
        Ok(reads.get(Column::Meta, &key(index))?.and_then(|bytes| Self::decode(&bytes)))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, raised) = bytes.split_last_chunk()?;
        let ([first_index, entries, revision], []) = numbers.as_chunks() else { return None };
        let entries = u64::from_be_bytes(*entries);
        if entries > ROW_ENTRIES {
            return None;
        }
        Some(Self {
            first_index: u64::from_be_bytes(*first_index),
            entries,
            revision_before: i64::from_be_bytes(*revision),
            raised: *raised,
        })
    }

    /// The revision after the entry `index`, or `None` if this row does not describe that entry.
    fn revision(&self, index: u64) -> Option<i64> {
        let bit = index.checked_sub(self.first_index).filter(|it| *it < self.entries)?;
        let (whole, rest) = self.raised.split_at_checked((bit / 8) as usize)?;
        // The shift drops the bits of later entries.
        let part = rest.first()? << (7 - bit % 8);
        let raised: u32 = whole.iter().chain([&part]).map(|byte| byte.count_ones()).sum();
        self.revision_before.checked_add(raised.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::engine::Engine;
    use crate::store::engine::memory::MemoryEngine;

    /// Every third entry changes no key.
    fn revision(index: u64) -> i64 {
        (index - index / 3).cast_signed()
    }

    fn apply(engine: &MemoryEngine, indexes: RangeInclusive<u64>) {
        let resumed = EntryRevisions::resume(engine.newest(), indexes.start() - 1).unwrap();
        let mut revisions = resumed.unwrap_or_default();
        let mut batch = Batch::default();
        for index in indexes {
            revisions.note(index, revision(index - 1), revision(index), &mut batch);
        }
        revisions.put(&mut batch);
        engine.write(&batch).unwrap();
    }

    #[test]
    fn each_recorded_entry_has_its_revision_also_after_restarts() {
        let engine = MemoryEngine::default();
        [100..=100, 101..=255, 256..=700, 701..=710].into_iter().for_each(|it| apply(&engine, it));
        let expected = (90..=720).map(|it| (100..=710).contains(&it).then(|| revision(it)));
        assert_eq!(read(engine.newest(), 90..=720).unwrap(), expected.collect::<Vec<_>>());
    }

    #[test]
    fn a_row_that_is_used_again_says_nothing_of_the_old_entries() {
        let engine = MemoryEngine::default();
        let later = 5 + (ROW_ENTRIES << 16);
        apply(&engine, 5..=5);
        apply(&engine, later..=later);
        assert_eq!(read(engine.newest(), 5..=5).unwrap(), [None]);
        assert_eq!(read(engine.newest(), later..=later).unwrap(), [Some(revision(later))]);
    }
}
