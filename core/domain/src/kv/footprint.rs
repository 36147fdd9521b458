//! An approximation, in bounded memory, of the keys that a large change has written or deleted. It
//! tells which watchers the change may affect.

use bytes::Bytes;

use super::key::{KeyRange, detached};

/// If a footprint exceeds this number of spans, or [`BYTES_MAX`] bytes of keys, neighbouring spans
/// are joined.
const SPANS_MAX: usize = 1024;
const BYTES_MAX: usize = 1 << 20;

/// Contains every changed key. If the keys are scattered, it also contains some keys between them.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The first and the last key of each span. The spans ascend and do not overlap.
    spans: Vec<(Bytes, Bytes)>,
}

impl Footprint {
    /// Adds spans, each given by its first and its last key.
    pub fn add<'k>(&mut self, spans: impl IntoIterator<Item = (&'k Bytes, &'k Bytes)>) {
        for (first, last) in spans {
            let first = detached(first);
            let last = if first == last { first.clone() } else { detached(last) };
            self.spans.push((first, last));
        }
        self.spans.sort();
        // Join the spans that overlap.
        self.join(|last, next| next <= last);
        while self.spans.len() > SPANS_MAX || (self.spans.len() > 1 && self.bytes() > BYTES_MAX) {
            self.halve();
        }
    }

    pub fn overlaps(&self, range: &KeyRange) -> bool {
        let index = self.spans.partition_point(|(_, last)| last < range.start());
        self.spans.get(index).is_some_and(|(first, _)| range.contains(first.max(range.start())))
    }

    fn bytes(&self) -> usize {
        self.spans.iter().map(|(first, last)| first.len() + last.len()).sum()
    }

    /// Closes at least half of the gaps between spans. It chooses the gaps whose bounding keys have
    /// the longest common prefix, because a watcher of unchanged keys is least likely to be there.
    fn halve(&mut self) {
        let gaps = self.spans.iter().zip(self.spans.iter().skip(1));
        let mut lens: Vec<_> =
            gaps.map(|((_, last), (next, _))| common_prefix_len(last, next)).collect();
        lens.sort_unstable();
        let median = lens.get(lens.len() / 2).copied().unwrap_or_default();
        self.join(|last, next| common_prefix_len(last, next) >= median);
    }

    /// Joins each pair of neighbouring spans for which `should_join` is true. Its arguments are the
    /// last key of one span and the first key of the next.
    fn join(&mut self, should_join: impl Fn(&[u8], &[u8]) -> bool) {
        // `dedup_by` passes the later span first, and removes it if the closure returns true.
        self.spans.dedup_by(|(next, next_last), (_, last)| {
            let is_joined = should_join(last, next);
            if is_joined && *next_last > *last {
                std::mem::swap(last, next_last);
            }
            is_joined
        });
    }
}

fn common_prefix_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn scattered_keys_take_bounded_memory_and_leave_other_prefixes_out() {
        let key = |name, number| Bytes::from(format!("{name}/{number:05}"));
        let keys = || ["a", "z"].into_iter().flat_map(|it| (0..5000).map(move |n| key(it, n)));
        let all: Vec<_> = keys().collect();
        let mut footprint = Footprint::default();
        all.chunks(1000).for_each(|part| footprint.add(part.iter().zip(part)));
        assert!(footprint.spans.len() <= SPANS_MAX);
        assert!(keys().all(|key| footprint.overlaps(&KeyRange::single(key))));
        assert!(!footprint.overlaps(&KeyRange::between("b".into(), Some("z".into()))));
    }

    proptest! {
        #[test]
        fn a_range_overlaps_if_it_contains_a_changed_key(
            spans in prop::collection::vec((1..30u8, 0..4u8), 0..8),
            (start, end) in (1..35u8, 0..35u8),
        ) {
            let key = |byte: u8| Bytes::from(vec![byte]);
            let mut footprint = Footprint::default();
            for (first, len) in &spans {
                footprint.add([(&key(*first), &key(first + len))]);
            }
            for range in [KeyRange::single(key(start)), KeyRange::from_wire(key(start), key(end))] {
                let mut keys = spans.iter().flat_map(|(first, len)| *first..=first + len);
                prop_assert_eq!(footprint.overlaps(&range), keys.any(|it| range.contains(&[it])));
            }
        }
    }
}
