//! A set of key ranges that tells in logarithmic time whether any of several deletes covers a key.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

/// Disjoint ranges of keys, as a map from the first key of each range to its exclusive end.
#[derive(Debug, Default)]
pub struct Spans(BTreeMap<Bytes, Bytes>);

impl Spans {
    /// Adds the keys from `start` on and below `end`. Ranges that overlap become one.
    pub fn insert(&mut self, mut start: Bytes, mut end: Bytes) {
        if end <= start {
            return;
        }
        // Absorb each existing range that overlaps the new one, from the last to the first.
        while let Some((other, other_end)) = self.0.range::<Bytes, _>(..&end).next_back()
            && *other_end > start
        {
            let other = other.clone();
            end = end.max(other_end.clone());
            self.0.remove(&other);
            start = start.min(other);
        }
        self.0.insert(start, end);
    }

    pub fn extend(&mut self, other: Self) {
        other.0.into_iter().for_each(|(start, end)| self.insert(start, end));
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        let mut before = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        before.next_back().is_some_and(|(_, end)| key < end.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_key_is_covered_if_one_of_the_ranges_has_it(
            ranges in prop::collection::vec((0..30u8, 0..30u8), 0..8),
        ) {
            let mut spans = Spans::default();
            for (start, end) in &ranges {
                spans.insert(vec![*start].into(), vec![*end].into());
            }
            for key in 0..30 {
                let is_covered = ranges.iter().any(|(start, end)| (*start..*end).contains(&key));
                prop_assert_eq!(spans.contains(&[key]), is_covered);
            }
        }
    }
}
