//! A sorted, copy-on-write map whose clones share most of their memory. Every change of a user
//! creates a new version of the auth tables, and must not copy all users to do so.

use std::borrow::Borrow;
use std::sync::Arc;

/// A chunk with more entries is split. A copy of the map costs one pointer for each chunk, and the
/// first change of a chunk copies it.
const CHUNK_MAX: usize = 256;

#[derive(Debug, Clone)]
pub(super) struct SharedMap<K, V> {
    /// In the order of keys. No chunk is empty.
    chunks: Vec<Arc<Vec<(K, V)>>>,
}

/// Where a key is, or where it would be inserted.
struct Location {
    chunk_index: usize,
    /// The index within the chunk.
    entry_index: usize,
    is_present: bool,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { chunks: Vec::new() }
    }
}

/// Compares entries rather than chunks, because equal maps may be split at different keys.
impl<K: Ord + Clone, V: PartialEq + Clone> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone, V: Eq + Clone> Eq for SharedMap<K, V> {}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    /// The entries from `key` on.
    pub(super) fn iter_from(&self, key: &K) -> impl Iterator<Item = &(K, V)> + use<'_, K, V> {
        let Location { chunk_index, entry_index, .. } = self.locate(key);
        self.chunks.iter().skip(chunk_index).flat_map(|chunk| chunk.iter()).skip(entry_index)
    }

    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub(super) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&(K, V)>
    where
        K: Borrow<Q>,
    {
        let Location { chunk_index, entry_index, is_present } = self.locate(key);
        if !is_present {
            return None;
        }
        self.chunks.get(chunk_index)?.get(entry_index)
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        let Location { chunk_index, entry_index, is_present } = self.locate(&key);
        let Some(entries) = self.chunks.get_mut(chunk_index).map(Arc::make_mut) else {
            // The map is empty.
            self.chunks.push(Arc::new(vec![(key, value)]));
            return;
        };
        if is_present && let Some(entry) = entries.get_mut(entry_index) {
            *entry = (key, value);
            return;
        }
        entries.insert(entry_index, (key, value));
        if entries.len() > CHUNK_MAX {
            let upper = entries.split_off(CHUNK_MAX / 2);
            entries.shrink_to_fit();
            self.chunks.insert(chunk_index + 1, Arc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let Location { chunk_index, entry_index, is_present } = self.locate(key);
        if !is_present {
            return None;
        }
        let entries = Arc::make_mut(self.chunks.get_mut(chunk_index)?);
        let (_, value) = entries.remove(entry_index);
        // Chunks are never merged, so a chunk releases memory once it is less than half full.
        entries.shrink_to(2 * entries.len());
        if entries.is_empty() {
            self.chunks.remove(chunk_index);
        }
        Some(value)
    }

    /// A key belongs to the last chunk that starts at or before it. A key that precedes all chunks
    /// belongs to the first.
    fn locate<Q: Ord + ?Sized>(&self, key: &Q) -> Location
    where
        K: Borrow<Q>,
    {
        let order = |(other, _): &(K, V)| other.borrow().cmp(key);
        let next_chunk_index =
            self.chunks.partition_point(|chunk| chunk.first().is_some_and(|it| order(it).is_le()));
        let chunk_index = next_chunk_index.saturating_sub(1);
        let Some(entries) = self.chunks.get(chunk_index) else {
            return Location { chunk_index, entry_index: 0, is_present: false };
        };
        match entries.binary_search_by(order) {
            Ok(entry_index) => Location { chunk_index, entry_index, is_present: true },
            Err(entry_index) => Location { chunk_index, entry_index, is_present: false },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_change_of_a_copy_copies_one_chunk() {
        let mut map = SharedMap::default();
        let value = Arc::new(());
        (0..10_000).for_each(|key| map.insert(key, Arc::clone(&value)));
        let mut copy = map.clone();
        copy.remove(&5000);
        assert!(Arc::strong_count(&value) <= 10_000 + CHUNK_MAX);
        assert!(map.get(&5000).is_some() && copy.get(&5000).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn it_has_the_entries_of_a_plain_map(
            runs in prop::collection::vec((0..1500u16, 0..500u16, any::<Option<u8>>()), 0..20),
        ) {
            let mut map = SharedMap::default();
            let mut plain = BTreeMap::new();
            for (first, length, value) in runs {
                for key in first..first + length {
                    prop_assert_eq!(map.get(&key), plain.get(&key));
                    if let Some(value) = value {
                        map.insert(key, value);
                        plain.insert(key, value);
                    } else {
                        prop_assert_eq!(map.remove(&key), plain.remove(&key));
                    }
                }
                prop_assert!(map.iter().copied().eq(plain.clone()));
                prop_assert!(map.iter_from(&first).copied().eq(plain.clone().split_off(&first)));
                prop_assert_eq!(map.is_empty(), plain.is_empty());
            }
        }
    }
}
