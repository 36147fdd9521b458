//! The in-memory index with which `counts.rs` counts the keys of a range without reading them.
//!
//! The key space is divided into *chunks* of neighbouring keys, and the index stores the first key
//! and the number of keys of each chunk. Neighbouring chunks form *groups* of at most 512, and each
//! group stores the sum of its chunks. Splitting a chunk therefore shifts only the chunks of one
//! group. A count adds the sums of whole groups, and single chunks only in the two groups at its
//! ends.
//!
//! 100,000,000 keys make 780,000 chunks in 3,000 groups. A chunk takes 24 bytes plus its first key.
//! A chunk with a long first key therefore contains more keys, and is merged before it is empty.

use bytes::Bytes;
use metastore_domain::KeyRange;

/// The number of keys in a new chunk, unless its first key is long.
const CHUNK_KEYS: i64 = 128;
const LONG_START_BYTES: usize = 2 << 10;
/// A new chunk with a long first key gets one key for each such number of bytes.
const START_BYTES_PER_KEY: usize = 16;
/// It gets no more keys of that length than fit into this size, because a count reads the keys of
/// two chunks.
const LONG_CHUNK_BYTES: usize = 16 << 20;
/// A chunk with a long first key is *sparse* below this fraction of its usual keys. Any other chunk
/// is sparse if it is empty.
const SPARSE_DIVISOR: i64 = 8;
/// When this many chunks are sparse, they are merged into their predecessors.
const SPARSE_CHUNKS_MAX: usize = 64;
/// The number of chunks in a new group. A group with more than twice as many is divided.
const GROUP_CHUNKS: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chunk {
    /// The key at which the chunk begins. The first chunk begins at the empty key.
    pub start: Box<[u8]>,
    pub keys: i64,
}

impl Chunk {
    /// Whether a chunk that is being built has its usual number of keys.
    pub(super) fn is_full(&self) -> bool {
        self.keys >= self.usual_keys()
    }

    fn usual_keys(&self) -> i64 {
        if !self.has_long_start() {
            return CHUNK_KEYS;
        }
        let bytes = self.start.len();
        let keys = (bytes / START_BYTES_PER_KEY).min(LONG_CHUNK_BYTES / bytes);
        CHUNK_KEYS.max(keys as i64)
    }

    fn has_long_start(&self) -> bool {
        self.start.len() > LONG_START_BYTES
    }

    /// Whether the chunk must be split.
    fn is_large(&self) -> bool {
        self.keys > 2 * self.usual_keys()
    }

    fn is_sparse(&self) -> bool {
        self.keys == 0 || (self.has_long_start() && self.keys < self.usual_keys() / SPARSE_DIVISOR)
    }
}

/// What a merge has done to a chunk.
#[derive(Debug, Clone, Copy)]
pub(super) enum Merged<'c> {
    Removed(&'c Chunk),
    /// The chunk has taken over the keys of a removed chunk.
    Grown(&'c Chunk),
}

/// The indexes of a chunk. They are valid until the next split or merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    group: usize,
    chunk: usize,
}

#[derive(Debug, Default)]
pub(super) struct Chunks {
    /// Each group contains at least one chunk.
    groups: Vec<Group>,
    /// Whether a chunk may have to be split.
    may_have_large: bool,
    /// The approximate number of sparse chunks.
    sparse_chunks: usize,
}

#[derive(Debug)]
struct Group {
    chunks: Vec<Chunk>,
    keys: i64,
    may_have_large: bool,
    may_have_sparse: bool,
}

impl Group {
    fn new(chunks: Vec<Chunk>) -> Self {
        let keys = chunks.iter().map(|it| it.keys).sum();
        Self { chunks, keys, may_have_large: true, may_have_sparse: true }
    }

    /// Merges the sparse chunks. The group's first chunk stays if it contains keys, because they
    /// would move to another group. The chunk that begins at the empty key always stays.
    fn merge_sparse(&mut self, on_change: &mut impl FnMut(Merged<'_>)) {
        self.may_have_sparse = false;
        for empty in self.chunks.extract_if(.., |it| it.keys == 0 && !it.start.is_empty()) {
            on_change(Merged::Removed(&empty));
        }
        // `dedup_by` removes `next` if the closure returns `true`.
        self.chunks.dedup_by(|next, chunk| {
            let is_merged = next.is_sparse();
            if is_merged {
                chunk.keys += next.keys;
                self.may_have_large |= chunk.is_large();
                on_change(Merged::Removed(next));
                on_change(Merged::Grown(chunk));
            }
            is_merged
        });
    }

    /// Puts ascending chunks into new groups.
    fn divide(chunks: Vec<Chunk>) -> impl Iterator<Item = Self> {
        let mut chunks = chunks.into_iter();
        std::iter::repeat_with(move || Self::new(chunks.by_ref().take(GROUP_CHUNKS).collect()))
            .take_while(|group| !group.chunks.is_empty())
    }
}

impl Chunks {
    /// `chunks` must be in ascending order, and the first chunk must begin at the empty key.
    pub(super) fn new(chunks: Vec<Chunk>) -> Self {
        Self { groups: Group::divide(chunks).collect(), may_have_large: true, sparse_chunks: 0 }
    }

    /// The chunk that `key` belongs to.
    pub(super) fn place_of(&self, key: &[u8]) -> Place {
        let starts_up_to_key = |chunk: &Chunk| *chunk.start <= *key;
        let groups =
            self.groups.partition_point(|it| it.chunks.first().is_some_and(starts_up_to_key));
        let group = groups.saturating_sub(1);
        let chunks =
            self.groups.get(group).map_or(0, |it| it.chunks.partition_point(starts_up_to_key));
        Place { group, chunk: chunks.saturating_sub(1) }
    }

    /// The place after the last chunk.
    pub(super) const fn end(&self) -> Place {
        Place { group: self.groups.len(), chunk: 0 }
    }

    pub(super) fn next(&self, Place { group, chunk }: Place) -> Place {
        let next = Place { group, chunk: chunk + 1 };
        if self.get(next).is_some() { next } else { Place { group: group + 1, chunk: 0 } }
    }

    pub(super) fn get(&self, place: Place) -> Option<&Chunk> {
        self.groups.get(place.group)?.chunks.get(place.chunk)
    }

    pub(super) fn start(&self, place: Place) -> Option<Bytes> {
        self.get(place).map(|it| Bytes::copy_from_slice(&it.start))
    }

    /// Whether `key` belongs to the chunk at `place`.
    pub(super) fn contains(&self, place: Place, key: &[u8]) -> bool {
        let begins_after = |place| self.get(place).is_none_or(|it| *it.start > *key);
        !begins_after(place) && begins_after(self.next(place))
    }

    /// The number of keys in the chunks from `from` up to, but not including, `to`.
    pub(super) fn keys_between(&self, from: Place, to: Place) -> i64 {
        let keys_before_in_group = |Place { group, chunk }| -> i64 {
            let chunks = self.groups.get(group).and_then(|it| it.chunks.get(..chunk));
            chunks.unwrap_or_default().iter().map(|it| it.keys).sum()
        };
        let groups = self.groups.get(from.group..to.group).unwrap_or_default();
        groups.iter().map(|it| it.keys).sum::<i64>() - keys_before_in_group(from)
            + keys_before_in_group(to)
    }

    /// Adds `change`, which may be negative, to the number of keys of a chunk.
    pub(super) fn add(&mut self, place: Place, change: i64) {
        let Some(group) = self.groups.get_mut(place.group) else { return };
        let Some(chunk) = group.chunks.get_mut(place.chunk) else { return };
        let was_sparse = chunk.is_sparse();
        chunk.keys += change;
        group.keys += change;
        group.may_have_large |= chunk.is_large();
        group.may_have_sparse |= chunk.is_sparse();
        self.may_have_large |= chunk.is_large();
        if chunk.keys == 0 || (chunk.is_sparse() && !was_sparse) {
            self.sparse_chunks += 1;
        }
    }

    /// Finds a chunk with too many keys, and returns its place and range. Clears `may_have_large`
    /// wherever the search finds no such chunk.
    pub(super) fn find_large(&mut self) -> Option<(Place, KeyRange)> {
        if !self.may_have_large {
            return None;
        }
        for (index, group) in self.groups.iter_mut().enumerate() {
            if !group.may_have_large {
                continue;
            }
            if let Some(chunk) = group.chunks.iter().position(Chunk::is_large) {
                let place = Place { group: index, chunk };
                let range = KeyRange::between(self.start(place)?, self.start(self.next(place)));
                return Some((place, range));
            }
            group.may_have_large = false;
        }
        self.may_have_large = false;
        None
    }

    /// Replaces a chunk with `parts`. The first part must begin where the chunk did.
    pub(super) fn split(&mut self, Place { group, chunk }: Place, parts: Vec<Chunk>) {
        let Some(found) = self.groups.get_mut(group) else { return };
        let mut chunks = std::mem::take(&mut found.chunks);
        chunks.splice(chunk..=chunk, parts);
        if chunks.len() <= 2 * GROUP_CHUNKS {
            *found = Group::new(chunks);
        } else {
            self.groups.splice(group..=group, Group::divide(chunks));
        }
    }

    /// Merges each sparse chunk into its predecessor, if at least [`SPARSE_CHUNKS_MAX`] chunks are
    /// sparse. Calls `on_change` for each change, in order.
    pub(super) fn merge_sparse(&mut self, mut on_change: impl FnMut(Merged<'_>)) {
        if self.sparse_chunks < SPARSE_CHUNKS_MAX {
            return;
        }
        self.sparse_chunks = 0;
        for group in self.groups.iter_mut().filter(|it| it.may_have_sparse) {
            group.merge_sparse(&mut on_change);
            self.may_have_large |= group.may_have_large;
        }
        self.join_small_groups();
    }

    /// Joins small groups to their predecessors, so that the number of groups stays proportional to
    /// the number of chunks.
    fn join_small_groups(&mut self) {
        // `dedup_by` removes `next` if the closure returns `true`.
        self.groups.dedup_by(|next, group| {
            let fits = group.chunks.len() + next.chunks.len() <= GROUP_CHUNKS;
            let joins = fits || next.chunks.is_empty();
            if joins {
                group.chunks.append(&mut next.chunks);
                group.keys += next.keys;
                group.may_have_large |= next.may_have_large;
            }
            joins
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn chunk(start: u64, keys: i64) -> Chunk {
        Chunk { start: if start == 0 { [].into() } else { start.to_be_bytes().into() }, keys }
    }

    fn place(chunks: &Chunks, key: u64) -> Place {
        chunks.place_of(&key.to_be_bytes())
    }

    #[test]
    fn a_split_among_many_chunks_touches_one_group() {
        let mut chunks = Chunks::new((0..100_000).map(|it| chunk(it << 16, 128)).collect());
        for step in 0..2000 {
            assert!(chunks.find_large().is_none());
            let start = (50_000 << 16) + step;
            chunks.add(place(&chunks, start), 129);
            assert_eq!(chunks.groups.iter().filter(|it| it.may_have_large).count(), 1);
            let (large, _) = chunks.find_large().unwrap();
            assert!(chunks.groups[large.group].chunks.len() <= 2 * GROUP_CHUNKS);
            chunks.split(large, vec![chunk(start, 129), chunk(start + 1, 128)]);
        }
        assert!(chunks.groups.len() < 102_000 / 200, "{} groups", chunks.groups.len());
        assert_eq!(chunks.keys_between(place(&chunks, 0), chunks.end()), 12_800_000 + 2000 * 129);
    }

    #[test]
    fn long_borders_do_not_stay_for_a_few_keys_each() {
        let long = |number: u64| [&[7; 16 << 10][..], &number.to_be_bytes()].concat();
        let others = (1..300).map(|it| Chunk { start: long(it).into(), keys: 1024 });
        let all: Vec<_> = [chunk(0, 1)].into_iter().chain(others).collect();
        let mut rows: BTreeMap<_, _> = all.iter().map(|it| (it.start.clone(), it.keys)).collect();
        let mut chunks = Chunks::new(all);
        assert!(chunks.find_large().is_none());
        for number in 1..300 {
            chunks.add(chunks.place_of(&long(number)), -1022);
            rows.insert(long(number).into(), 2);
        }
        chunks.merge_sparse(|change| match change {
            Merged::Removed(chunk) => assert_eq!(rows.remove(&chunk.start), Some(2)),
            Merged::Grown(chunk) => *rows.get_mut(&chunk.start).unwrap() = chunk.keys,
        });
        let left = chunks.groups.iter().flat_map(|it| &it.chunks);
        assert!(left.map(|it| (&it.start, &it.keys)).eq(&rows));
        assert_eq!(rows.len(), 2, "one chunk of each group is left");
        assert_eq!(chunks.keys_between(place(&chunks, 0), chunks.end()), 1 + 299 * 2);
        assert!(chunks.find_large().is_some(), "the first chunk has 511 keys");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn sums_follow_splits_and_merges(
            steps in prop::collection::vec((any::<bool>(), 0..1_u64 << 32, 1..900_usize), 0..30),
        ) {
            let mut chunks = Chunks::new(vec![chunk(0, 1)]);
            let mut model = BTreeMap::from([(0_u64, 1_i64)]);
            for (splits, key, count) in steps {
                let start = *model.range(..=key).next_back().unwrap().0;
                if splits {
                    let end = model.range(key + 1..).next().map_or(1 << 32, |(end, _)| *end);
                    let starts = (start..end).step_by(((end - start) as usize).div_ceil(count));
                    let parts: Vec<_> = starts.zip((1..9).cycle()).collect();
                    let made = parts.iter().map(|(start, keys)| chunk(*start, *keys));
                    chunks.split(place(&chunks, key), made.collect());
                    model.extend(parts);
                } else {
                    for (start, keys) in model.range_mut(start..).take(count) {
                        chunks.add(place(&chunks, *start), -std::mem::take(keys));
                    }
                    let number = |start: &[u8]| u64::from_be_bytes(start.try_into().unwrap());
                    chunks.merge_sparse(|change| {
                        let Merged::Removed(chunk) = change else { panic!("{change:?}") };
                        assert_eq!(model.remove(&number(&chunk.start)), Some(0));
                    });
                    let empty = model.values().filter(|keys| **keys == 0).count();
                    prop_assert!(empty <= SPARSE_CHUNKS_MAX);
                }
                let first = place(&chunks, 0);
                let mut at = place(&chunks, 0);
                let mut sum = 0;
                let all: i64 = model.values().sum();
                for (start, keys) in &model {
                    prop_assert_eq!(chunks.get(at), Some(&chunk(*start, *keys)));
                    prop_assert_eq!(at, place(&chunks, *start));
                    prop_assert!(chunks.contains(at, &start.to_be_bytes()));
                    if start % 16 == 0 {
                        prop_assert_eq!(chunks.keys_between(first, at), sum);
                        prop_assert_eq!(chunks.keys_between(at, chunks.end()), all - sum);
                    }
                    at = chunks.next(at);
                    sum += keys;
                }
                prop_assert_eq!(at, chunks.end());
            }
        }
    }
}
