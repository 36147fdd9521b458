//! A set of keys as sorted, disjoint intervals: the permissions of one user, merged.

use bytes::Bytes;

use crate::KeyRange;
use crate::kv::key::successor;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Intervals(Vec<Interval>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Interval {
    start: Bytes,
    /// The exclusive end, or `None` if the interval is unbounded.
    pub end: Option<Bytes>,
}

impl Interval {
    pub(super) fn of(range: &KeyRange) -> Self {
        let end = match range.as_single() {
            Some(key) => Some(successor(key)),
            None => range.end().cloned(),
        };
        Self { start: range.start().clone(), end }
    }

    /// Whether this interval ends at `end` or later.
    fn reaches(&self, end: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|own| end <= own.as_ref())
    }
}

impl Intervals {
    /// The union of `all`. Intervals that overlap or touch become one.
    pub(super) fn merge(mut all: Vec<Interval>) -> Self {
        all.sort_by(|a, b| a.start.cmp(&b.start));
        // If `next` overlaps or touches the interval before it, extend that interval and drop
        // `next`.
        all.dedup_by(|next, kept| {
            let touches = kept.reaches(&next.start);
            let is_contained = next.end.as_ref().is_some_and(|end| kept.reaches(end));
            if touches && !is_contained {
                kept.end = next.end.take();
            }
            touches
        });
        all.shrink_to_fit();
        Self(all)
    }

    /// Returns the interval that contains `key`.
    pub(super) fn find(&self, key: &[u8]) -> Option<&Interval> {
        let after = self.0.partition_point(|it| it.start.as_ref() <= key);
        let found = self.0.get(after.checked_sub(1)?)?;
        found.end.as_ref().is_none_or(|end| key < end.as_ref()).then_some(found)
    }

    /// Whether every key of `range` is in the set. An empty range is covered only if its start key
    /// is in the set.
    pub(super) fn covers(&self, range: &KeyRange) -> bool {
        self.find(range.start()).is_some_and(|found| match range.end() {
            Some(end) => found.reaches(end),
            None if range.as_single().is_some() => true,
            // The range is unbounded, so the interval must be unbounded too.
            None => found.end.is_none(),
        })
    }

    /// Whether every possible key is in the set. Keys are never empty, so the smallest key is `\0`.
    pub(super) fn covers_all(&self) -> bool {
        self.find(b"\0").is_some_and(|found| found.end.is_none())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each key of up to `length` bytes from 0 to 2.
    fn keys(length: usize) -> Vec<Bytes> {
        let mut all = vec![Vec::new()];
        for _ in 0..length {
            let longer = all.iter().flat_map(|key| (0..3).map(|it| [&key[..], &[it]].concat()));
            all = longer.chain([Vec::new()]).collect();
        }
        all.into_iter().filter(|key| !key.is_empty()).map(Bytes::from).collect()
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        let ends = keys(2).into_iter().chain([Bytes::new(), Bytes::new(), Bytes::new()]);
        (prop::sample::select(keys(2)), prop::sample::select(ends.collect::<Vec<_>>()))
            .prop_map(|(key, end)| KeyRange::from_wire(key, end))
            .prop_filter("empty", |range| !range.is_empty())
    }

    proptest! {
        #[test]
        fn a_range_is_covered_if_each_of_its_keys_is_granted(
            granted in prop::collection::vec(range(), 0..6), asked in range(),
        ) {
            let is_granted = |key: &Bytes| granted.iter().any(|range| range.contains(key));
            let expected = keys(3).iter().filter(|key| asked.contains(key)).all(is_granted);
            let merged = Intervals::merge(granted.iter().map(Interval::of).collect());
            prop_assert_eq!(merged.covers(&asked), expected);
        }
    }
}
