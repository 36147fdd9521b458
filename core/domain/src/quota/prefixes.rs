//! A set of key prefixes, which finds all of its prefixes that a given key begins with.

use std::iter::successors;

use bytes::Bytes;

/// Distinct prefixes in sorted order, each with a value. Prefixes may be nested.
#[derive(Debug)]
pub struct Prefixes<T>(Vec<Entry<T>>);

#[derive(Debug)]
struct Entry<T> {
    prefix: Bytes,
    /// The position of the longest other prefix that this one begins with.
    parent: Option<usize>,
    value: T,
}

impl<T> Prefixes<T> {
    /// The prefixes that `key` begins with, longest first, as their positions in [`Self::values`].
    pub fn positions(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        // Every string that sorts between a prefix of `key` and `key` itself begins with that
        // prefix. So each match is the last entry that is not after `key`, or an ancestor of that
        // entry.
        let last = self.0.partition_point(|entry| entry.prefix.as_ref() <= key).checked_sub(1);
        let candidates = successors(last, |at| self.0.get(*at)?.parent);
        candidates.filter(|at| self.0.get(*at).is_some_and(|entry| key.starts_with(&entry.prefix)))
    }

    pub fn get(&self, position: usize) -> Option<&T> {
        self.0.get(position).map(|entry| &entry.value)
    }

    /// The value of exactly this prefix.
    pub fn find(&self, prefix: &[u8]) -> Option<&T> {
        self.get(self.0.binary_search_by(|entry| entry.prefix.as_ref().cmp(prefix)).ok()?)
    }

    /// The values, in the sort order of their prefixes.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|entry| &entry.value)
    }
}

impl<T> Default for Prefixes<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> FromIterator<(Bytes, T)> for Prefixes<T> {
    fn from_iter<I: IntoIterator<Item = (Bytes, T)>>(items: I) -> Self {
        let mut items = Vec::from_iter(items);
        items.sort_by(|(a, _), (b, _)| a.cmp(b));
        let mut prefixes = Self::default();
        for (prefix, value) in items {
            let parent = prefixes.positions(&prefix).next();
            prefixes.0.push(Entry { prefix, parent, value });
        }
        prefixes
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::KeyRange;

    fn key() -> impl Strategy<Value = Bytes> {
        vec(prop_oneof![Just(0), Just(1), Just(0xfe), Just(0xff)], 1..5).prop_map(Bytes::from)
    }

    proptest! {
        /// Writes are attributed to prefixes with `positions`, and scans use key ranges. Both
        /// methods must agree.
        #[test]
        fn a_key_belongs_to_each_prefix_whose_range_contains_it(
            chosen in btree_set(key(), 0..40),
            key in key(),
        ) {
            let prefixes: Prefixes<_> = chosen.iter().map(|it| (it.clone(), it)).collect();
            let in_range = |it: &&Bytes| KeyRange::with_prefix((*it).clone()).contains(&key);
            let expected: Vec<_> = chosen.iter().rev().filter(in_range).collect();
            let found = prefixes.positions(&key).filter_map(|at| prefixes.get(at).copied());
            prop_assert_eq!(found.collect::<Vec<_>>(), expected);
            prop_assert_eq!(prefixes.find(&key).copied(), chosen.get(&key));
        }
    }
}
