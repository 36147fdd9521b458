//! The ranges that a transaction has emptied so far. A transaction may delete the same range
//! thousands of times, and must not step over its deleted keys each time.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::KeyRange;
use crate::kv::key::successor;

/// A position between keys. The variants are in ascending order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Border {
    Before(Bytes),
    AfterAll,
}

/// Disjoint ranges without a live key, as a map from the start of each range to its end.
#[derive(Debug, Default)]
pub(super) struct Emptied(BTreeMap<Bytes, Border>);

impl Emptied {
    /// Adds `range`, and returns those of its parts that may still contain keys, ascending.
    pub(super) fn add(&mut self, range: &KeyRange) -> Vec<KeyRange> {
        if range.is_empty() || range.as_single().is_some() {
            return vec![range.clone()];
        }
        let end = range.end().cloned().map_or(Border::AfterAll, Border::Before);
        let start = self.start_of_range_with(range.start()).unwrap_or(range.start()).clone();
        let mut parts = Vec::new();
        let mut covered_until = Border::Before(start.clone());
        while let Some((other, other_end)) = self.0.range::<Bytes, _>(&start..).next()
            && range.end().is_none_or(|end| other < end)
        {
            let other = other.clone();
            if let Border::Before(from) = covered_until
                && from < other
            {
                parts.push(KeyRange::between(from, Some(other.clone())));
            }
            covered_until = other_end.clone();
            self.0.remove(&other);
        }
        if covered_until < end
            && let Border::Before(from) = &covered_until
        {
            parts.push(range.starting_at(from.clone()));
        }
        self.0.insert(start, end.max(covered_until));
        parts
    }

    /// Removes `key`, which exists again.
    pub(super) fn remove(&mut self, key: &Bytes) {
        let Some(start) = self.start_of_range_with(key).cloned() else { return };
        let Some(end) = self.0.remove(&start) else { return };
        if start < *key {
            self.0.insert(start, Border::Before(key.clone()));
        }
        let next = successor(key);
        if Border::Before(next.clone()) < end {
            self.0.insert(next, end);
        }
    }

    fn start_of_range_with(&self, key: &Bytes) -> Option<&Bytes> {
        let (start, end) = self.0.range::<Bytes, _>(..=key).next_back()?;
        (Border::Before(key.clone()) < *end).then_some(start)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_key_is_returned_once_unless_it_is_put_again(
            steps in prop::collection::vec((1..20u8, 0..20u8, 1..20u8), 0..12),
        ) {
            let key = |byte: u8| Bytes::from(vec![byte]);
            let mut emptied = Emptied::default();
            let mut live: BTreeSet<_> = (0..20).collect();
            for (start, end, put) in steps {
                let range = KeyRange::from_wire(key(start), key(end));
                let parts = emptied.add(&range);
                let keys_of = |part: KeyRange| (0..20).filter(move |it| part.contains(&[*it]));
                let found: Vec<u8> = parts.into_iter().flat_map(keys_of).collect();
                let expected: Vec<u8> = keys_of(range).filter(|it| live.remove(it)).collect();
                prop_assert_eq!(found, expected);
                emptied.remove(&key(put));
                live.insert(put);
            }
        }
    }
}
