//! Tracks the revision that each lagging watcher needs next. A lagging watcher reads its events
//! from the store, in passes over the event log.
//!
//! The watchers of one stream that need the same revision form a *cohort*, which advances as a
//! unit. The cost of advancing therefore depends on the number of streams, and not of watchers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

use super::spec::{StreamId, WatcherId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct CohortId(u64);

#[derive(Debug)]
struct Cohort {
    stream: StreamId,
    next: i64,
    watchers: BTreeSet<WatcherId>,
}

/// The lagging watchers. Empty cohorts, and streams without a cohort, are removed at once.
#[derive(Debug, Default)]
pub struct Backlog {
    /// The cohorts of each stream, by their next revision.
    streams: BTreeMap<StreamId, BTreeMap<i64, CohortId>>,
    cohorts: HashMap<CohortId, Cohort>,
    cohort_of: BTreeMap<WatcherId, CohortId>,
    next_cohort: u64,
}

impl Backlog {
    /// Adds a watcher that is not in the backlog.
    pub fn add(&mut self, watcher: WatcherId, stream: StreamId, next: i64) {
        self.next_cohort += 1;
        let new = CohortId(self.next_cohort);
        let id = *self.streams.entry(stream).or_default().entry(next).or_insert(new);
        let empty = Cohort { stream, next, watchers: BTreeSet::new() };
        self.cohorts.entry(id).or_insert(empty).watchers.insert(watcher);
        self.cohort_of.insert(watcher, id);
    }

    pub fn remove(&mut self, watcher: WatcherId) {
        let Some(id) = self.cohort_of.remove(&watcher) else { return };
        let Some(cohort) = self.cohorts.get_mut(&id) else { return };
        cohort.watchers.remove(&watcher);
        if !cohort.watchers.is_empty() {
            return;
        }
        let Cohort { stream, next, .. } = *cohort;
        self.cohorts.remove(&id);
        if let Some(cohorts) = self.streams.get_mut(&stream) {
            cohorts.remove(&next);
            if cohorts.is_empty() {
                self.streams.remove(&stream);
            }
        }
    }

    /// The stream of a watcher, and the revision that it needs next.
    pub fn position(&self, watcher: WatcherId) -> Option<(StreamId, i64)> {
        let cohort = self.cohorts.get(self.cohort_of.get(&watcher)?)?;
        Some((cohort.stream, cohort.next))
    }

    pub fn streams(&self) -> impl Iterator<Item = StreamId> + '_ {
        self.streams.keys().copied()
    }

    /// The oldest revision from `from` on that a watcher of `streams` needs next.
    pub fn oldest(&self, streams: &[StreamId], from: i64) -> Option<i64> {
        let first = |stream| self.streams.get(stream)?.range(from..).next();
        streams.iter().filter_map(first).map(|(next, _)| *next).min()
    }

    /// The watchers of `streams` whose next revision is one of `revisions`.
    pub fn watchers(&self, streams: &[StreamId], revisions: RangeInclusive<i64>) -> Vec<WatcherId> {
        let streams = streams.iter().filter_map(|stream| self.streams.get(stream));
        let ids = streams.flat_map(|cohorts| cohorts.range(revisions.clone()));
        let cohorts = ids.filter_map(|(_, id)| self.cohorts.get(id));
        cohorts.flat_map(|cohort| cohort.watchers.iter().copied()).collect()
    }

    /// Advances to `next` all watchers of `stream` whose next revision is in `from..=next`. Their
    /// cohorts are merged, always the smaller into the larger, so a watcher changes its cohort only
    /// a logarithmic number of times.
    pub fn advance(&mut self, stream: StreamId, from: i64, next: i64) {
        let Some(by_next) = self.streams.get_mut(&stream) else { return };
        let mut merged: Option<(CohortId, Cohort)> = None;
        while let Some((&at, &id)) = by_next.range(from..=next).next() {
            by_next.remove(&at);
            let Some(mut other) = self.cohorts.remove(&id) else { continue };
            let Some((largest_id, largest)) = &mut merged else {
                merged = Some((id, other));
                continue;
            };
            if other.watchers.len() > largest.watchers.len() {
                *largest_id = id;
                std::mem::swap(largest, &mut other);
            }
            self.cohort_of.extend(other.watchers.iter().map(|watcher| (*watcher, *largest_id)));
            largest.watchers.extend(other.watchers);
        }
        if let Some((id, cohort)) = merged {
            by_next.insert(next, id);
            self.cohorts.insert(id, Cohort { next, ..cohort });
        }
    }
}
