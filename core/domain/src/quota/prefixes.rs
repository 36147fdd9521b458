//! Finds the prefix of a key.

use bytes::Bytes;

/// Prefixes of which none begins with another, each with a value.
#[derive(Debug)]
pub struct Prefixes<T>(Vec<(Bytes, T)>);

impl<T> Prefixes<T> {
    /// The prefix that `key` begins with, as its position in [`Self::values`].
    pub fn position(&self, key: &[u8]) -> Option<usize> {
        // Whatever lies between a key and its prefix also begins with that prefix.
        let last = self.0.partition_point(|(prefix, _)| prefix.as_ref() <= key).checked_sub(1)?;
        self.0.get(last).filter(|(prefix, _)| key.starts_with(prefix)).map(|_| last)
    }

    pub fn get(&self, position: usize) -> Option<&T> {
        self.0.get(position).map(|(_, value)| value)
    }

    /// In the order of the prefixes.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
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
        Self(items)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::KeyRange;

    fn key() -> impl Strategy<Value = Bytes> {
        vec(prop_oneof![Just(0), Just(1), Just(0xfe), Just(0xff)], 1..5).prop_map(Bytes::from)
    }

    proptest! {
        /// The writer finds a key's prefix in one way, and the scan in the other.
        #[test]
        fn a_key_belongs_to_the_prefix_whose_range_contains_it(some in vec(key(), 0..8), key in key()) {
            let mut chosen: Vec<Bytes> = Vec::new();
            for prefix in some {
                if !chosen.iter().any(|it| it.starts_with(&prefix) || prefix.starts_with(it)) {
                    chosen.push(prefix);
                }
            }
            let prefixes: Prefixes<_> = chosen.iter().map(|it| (it.clone(), it)).collect();
            let expected = chosen.iter().find(|it| key.starts_with(it));
            let in_range = |it: &&Bytes| KeyRange::with_prefix((*it).clone()).contains(&key);
            prop_assert_eq!(chosen.iter().find(in_range), expected);
            prop_assert_eq!(prefixes.position(&key).and_then(|at| prefixes.get(at)).copied(), expected);
        }
    }
}
