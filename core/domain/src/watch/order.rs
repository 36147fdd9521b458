//! The order in which the watchers of one stream get their events.
//!
//! The header of a response contains the revision of its events, and the revisions in the headers
//! of a stream must never decrease. So all watchers of the stream get one revision before any of
//! them gets the next.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use crate::effects::Event;

/// The approximate size of a response's header, or of the fields that enclose an event.
pub const OVERHEAD_BYTES: usize = 64;

/// The events that a watcher needs next, in order.
#[derive(Debug, Clone, Copy)]
pub struct Pending<'e> {
    pub events: &'e [&'e Event],
    pub prev_kv: bool,
}

impl Pending<'_> {
    /// Selects events from the index `from` on, and subtracts their size from `space`. It stops
    /// after the revision `until`, or when `space` is used up, but never within a revision. Returns
    /// the index after the last selected event.
    pub fn take(&self, from: usize, until: i64, space: &mut usize) -> usize {
        let mut previous_revision = None;
        for (index, event) in self.events.iter().enumerate().skip(from) {
            let begins_revision = previous_revision != Some(event.at.main);
            if begins_revision && (*space == 0 || event.at.main > until) {
                return index;
            }
            previous_revision = Some(event.at.main);
            *space = space.saturating_sub(self.bytes(event));
        }
        self.events.len()
    }

    /// The approximate size of an event in a response. The previous value is counted even if it has
    /// not been read from the store yet.
    fn bytes(&self, event: &Event) -> usize {
        let written = event.version.as_ref().map_or(0, |version| version.fields.len());
        let previous = match &event.previous {
            Some(version) if self.prev_kv => event.key.len() + version.whole_len(),
            Some(_) | None => 0,
        };
        OVERHEAD_BYTES + event.key.len() + written + previous
    }

    fn revision_at(&self, index: usize) -> Option<i64> {
        self.events.get(index).map(|event| event.at.main)
    }
}

/// Whole revisions that one watcher gets without another watcher's response in between.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// An index into the slice that was passed to [`interleave`].
    pub watcher: usize,
    /// Indexes into that watcher's pending events.
    pub events: Range<usize>,
}

/// The next event of a watcher. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    revision: i64,
    watcher: usize,
    index: usize,
}

/// Merges the events of `watchers` in revision order. It subtracts their size from the byte budget
/// `space`, and stops when the budget is used up.
pub fn interleave(watchers: &[Pending<'_>], space: &mut usize) -> Vec<Run> {
    let head = |watcher: usize, index| {
        let revision = watchers.get(watcher)?.revision_at(index)?;
        Some(Reverse(Head { revision, watcher, index }))
    };
    let mut heads: BinaryHeap<_> = (0..watchers.len()).filter_map(|it| head(it, 0)).collect();
    let mut runs = Vec::new();
    while *space > 0
        && let Some(Reverse(Head { watcher, index: from, .. })) = heads.pop()
        && let Some(pending) = watchers.get(watcher)
    {
        // This watcher may continue up to and including the next revision of any other watcher.
        let until = heads.peek().map_or(i64::MAX, |Reverse(next)| next.revision);
        let end = pending.take(from, until, space);
        runs.push(Run { watcher, events: from..end });
        if let Some(next) = head(watcher, end) {
            heads.push(next);
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::Revision;

    fn deletes(mut revisions: Vec<i64>) -> Vec<Event> {
        revisions.sort_unstable();
        let delete = |main| Event {
            at: Revision::start_of(main),
            key: "k".into(),
            version: None,
            previous: None,
        };
        revisions.into_iter().map(delete).collect()
    }

    proptest! {
        #[test]
        fn revisions_are_whole_and_in_order_and_none_is_passed_over(
            revisions in vec(vec(1i64..12, 0..10), 0..6),
            allowed in 0usize..3000,
        ) {
            let events: Vec<_> = revisions.into_iter().map(deletes).collect();
            let events: Vec<Vec<_>> = events.iter().map(|it| it.iter().collect()).collect();
            let watchers: Vec<_> =
                events.iter().map(|events| Pending { events, prev_kv: false }).collect();
            let mut space = allowed;
            let mut taken = vec![0; watchers.len()];
            let mut sent = Vec::new();
            for Run { watcher, events: run } in interleave(&watchers, &mut space) {
                prop_assert_eq!(run.start, std::mem::replace(&mut taken[watcher], run.end));
                sent.extend(events[watcher][run.clone()].iter().map(|it| it.at.main));
                prop_assert_ne!(watchers[watcher].revision_at(run.end), sent.last().copied());
            }
            prop_assert!(sent.is_sorted());
            let left = watchers.iter().zip(&taken).filter_map(|(it, end)| it.revision_at(*end));
            if let Some(oldest) = left.min() {
                prop_assert_eq!(space, 0);
                prop_assert!(sent.last().is_none_or(|newest| *newest <= oldest));
            }
            let before_last = sent.iter().filter(|it| Some(*it) != sent.last()).count();
            prop_assert!(before_last * (OVERHEAD_BYTES + 1) <= allowed);
        }
    }
}
