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
        let (chunk, position) = self.find(key);
        let (Ok(at) | Err(at)) = position;
        self.chunks.iter().skip(chunk).flat_map(|chunk| chunk.iter()).skip(at)
    }

    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.find(key);
        self.chunks.get(chunk)?.get(at.ok()?).map(|(_, value)| value)
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        let (chunk, at) = self.find(&key);
        let Some(entries) = self.chunks.get_mut(chunk).map(Arc::make_mut) else {
            // The map is empty.
            self.chunks.push(Arc::new(vec![(key, value)]));
            return;
        };
        let replaced = match at {
            Ok(found) => found..found + 1,
            Err(gap) => gap..gap,
        };
        entries.splice(replaced, [(key, value)]);
        if entries.len() > CHUNK_MAX {
            let upper = entries.split_off(CHUNK_MAX / 2);
            entries.shrink_to_fit();
            self.chunks.insert(chunk + 1, Arc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (chunk, at) = self.find(key);
        let at = at.ok()?;
        let entries = Arc::make_mut(self.chunks.get_mut(chunk)?);
        let (_, value) = entries.remove(at);
        entries.shrink_to(2 * entries.len());
        if entries.is_empty() {
            self.chunks.remove(chunk);
        }
        Some(value)
    }

    /// Returns the index of the chunk for `key`, and the position in that chunk at which the key is
    /// (`Ok`) or would be inserted (`Err`).
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let order = |(other, _): &(K, V)| other.borrow().cmp(key);
        let next_chunk =
            self.chunks.partition_point(|chunk| chunk.first().is_some_and(|it| order(it).is_le()));
        let chunk = next_chunk.saturating_sub(1);
        (chunk, self.chunks.get(chunk).map_or(Err(0), |entries| entries.binary_search_by(order)))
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
