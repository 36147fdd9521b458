//! A compact table of records, sorted by lease id.
//!
//! A member keeps every lease in memory. The nodes of a `BTreeMap` are half empty if ids ascend,
//! which doubles the size of each record. This table keeps its records in short sorted *blocks*
//! that have almost no spare capacity. No change moves more than two blocks, so the table never
//! exists twice in memory, as a growing hash table does.
//!
//! Each block has a *summary* of its records. It replaces a second index, because a search can skip
//! the blocks whose summaries do not match.

use std::collections::BTreeMap;
use std::fmt::Debug;

/// A longer block is split.
const BLOCK_MAX: usize = 128;
/// A shorter block is joined with a neighbour.
const BLOCK_MIN: usize = BLOCK_MAX / 4;
/// The capacity of a block grows by this number of records.
const SPARE: usize = 8;

pub(super) trait Record: Copy + Debug {
    type Summary: Clone + Debug;

    fn id(&self) -> i64;

    fn summarize(records: &[Self]) -> Self::Summary;

    /// Performs any change of the records that was recorded only in their summary. The table calls
    /// this before it changes a block and replaces its summary.
    fn catch_up(_records: &mut [Self], _summary: &Self::Summary) {}
}

#[derive(Debug, Clone)]
pub(super) struct Block<R: Record> {
    pub(super) records: Vec<R>,
    pub(super) summary: R::Summary,
}

impl<R: Record> Block<R> {
    fn new(mut records: Vec<R>) -> Self {
        if records.capacity() > records.len() + 2 * SPARE {
            // `shrink_to` is not used, because an allocator may keep the larger allocation.
            records = records.as_slice().to_vec();
        }
        Self { summary: R::summarize(&records), records }
    }

    fn take_records(&mut self) -> Vec<R> {
        R::catch_up(&mut self.records, &self.summary);
        std::mem::take(&mut self.records)
    }
}

#[derive(Debug, Clone)]
pub(super) struct IdTable<R: Record> {
    /// Each block by the lowest id that belongs in it. The first block has the key `i64::MIN`.
    blocks: BTreeMap<i64, Block<R>>,
    count: usize,
}

impl<R: Record> Default for IdTable<R> {
    fn default() -> Self {
        Self { blocks: BTreeMap::new(), count: 0 }
    }
}

impl<R: Record> IdTable<R> {
    /// The ids of the records must ascend.
    pub(super) fn from_sorted(mut sorted: impl Iterator<Item = R>) -> Self {
        let mut table = Self::default();
        loop {
            let mut records = Vec::with_capacity(BLOCK_MAX);
            records.extend(sorted.by_ref().take(BLOCK_MAX));
            let Some(first) = records.first() else { return table };
            let key = if table.count == 0 { i64::MIN } else { first.id() };
            table.count += records.len();
            table.blocks.insert(key, Block::new(records));
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns a record, with the summary of its block.
    pub(super) fn get(&self, id: i64) -> Option<(R, &R::Summary)> {
        let (_, block) = self.blocks.range(..=id).next_back()?;
        let position = block.records.binary_search_by_key(&id, R::id).ok()?;
        Some((*block.records.get(position)?, &block.summary))
    }

    /// The records whose id is at least `first`, each with the summary of its block.
    pub(super) fn iter_from(&self, first: i64) -> impl Iterator<Item = (R, &R::Summary)> {
        let blocks = self.blocks.range(self.key_of(first)..).map(|(_, block)| block);
        let all = blocks.flat_map(|block| block.records.iter().map(|it| (*it, &block.summary)));
        all.skip_while(move |(record, _)| record.id() < first)
    }

    pub(super) fn blocks(&self) -> impl Iterator<Item = &Block<R>> {
        self.blocks.values()
    }

    pub(super) fn summaries_mut(&mut self) -> impl Iterator<Item = &mut R::Summary> {
        self.blocks.values_mut().map(|block| &mut block.summary)
    }

    /// Adds a record, or replaces the one with the same id.
    pub(super) fn set(&mut self, record: R) {
        let (key, mut records) = match self.blocks.range_mut(..=record.id()).next_back() {
            Some((key, block)) => (*key, block.take_records()),
            None => (i64::MIN, Vec::new()),
        };
        let position = records.partition_point(|it| it.id() < record.id());
        if let Some(old) = records.get_mut(position).filter(|it| it.id() == record.id()) {
            *old = record;
        } else {
            if records.len() == records.capacity() {
                records.reserve_exact(SPARE);
            }
            records.insert(position, record);
            self.count += 1;
        }
        self.store(key, records);
    }

    pub(super) fn remove(&mut self, id: i64) {
        let mut key = self.key_of(id);
        let mut records = self.take(key);
        if let Ok(position) = records.binary_search_by_key(&id, R::id) {
            records.remove(position);
            self.count -= 1;
        }
        if records.len() < BLOCK_MIN {
            if let Some((&next, _)) = self.blocks.range(key..).next() {
                records.extend(self.take(next));
            } else if let Some((previous, mut block)) = self.blocks.pop_last() {
                records = [block.take_records(), records].concat();
                key = previous;
            }
        }
        self.store(key, records);
    }

    /// The key of the block in which `id` belongs.
    fn key_of(&self, id: i64) -> i64 {
        self.blocks.range(..=id).next_back().map_or(i64::MIN, |(key, _)| *key)
    }

    fn take(&mut self, key: i64) -> Vec<R> {
        self.blocks.remove(&key).map(|mut block| block.take_records()).unwrap_or_default()
    }

    /// Stores the records as one block, or as two if they are too many.
    fn store(&mut self, key: i64, mut records: Vec<R>) {
        if records.len() > BLOCK_MAX {
            let upper = records.split_off(records.len() / 2);
            if let Some(first) = upper.first() {
                self.blocks.insert(first.id(), Block::new(upper));
            }
        }
        self.blocks.insert(key, Block::new(records));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// The summary is the number of records.
    impl Record for i64 {
        type Summary = usize;

        fn id(&self) -> i64 {
            *self
        }

        fn summarize(records: &[Self]) -> usize {
            records.len()
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn the_table_equals_a_set_and_stays_compact(
            runs in prop::collection::vec((any::<bool>(), -500..500i64, 0..400i64), 0..20),
        ) {
            let mut model: BTreeSet<i64> = (0..300).chain([i64::MIN, i64::MAX]).collect();
            let mut table = IdTable::from_sorted(model.iter().copied());
            for (adds, first, length) in runs {
                for id in first..first + length {
                    if adds {
                        table.set(id);
                        model.insert(id);
                    } else if id % 50 != 0 {
                        table.remove(id);
                        model.remove(&id);
                    }
                    prop_assert_eq!(table.get(id).is_some(), model.contains(&id));
                }
                let listed = table.iter_from(first).map(|(id, _)| id);
                prop_assert!(listed.eq(model.range(first..).copied()));
                prop_assert_eq!(table.count(), model.len());
                prop_assert!(table.blocks().count() <= model.len() / BLOCK_MIN + 1);
                for Block { records, summary } in table.blocks() {
                    prop_assert_eq!(*summary, records.len());
                    prop_assert!(records.capacity() <= BLOCK_MAX.min(records.len()) + 2 * SPARE);
                }
            }
        }
    }
}
