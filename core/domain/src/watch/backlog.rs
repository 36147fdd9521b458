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
    /// The revision that the watchers need next.
    next: i64,
    watchers: BTreeSet<WatcherId>,
}

/// Moves the watchers of the smaller cohort into the larger, and returns the larger with its id.
fn merge(
    first: (CohortId, Cohort),
    second: (CohortId, Cohort),
    cohort_of: &mut BTreeMap<WatcherId, CohortId>,
) -> (CohortId, Cohort) {
    let (mut id, mut larger) = first;
    let (second_id, mut smaller) = second;
    if smaller.watchers.len() > larger.watchers.len() {
        std::mem::swap(&mut larger, &mut smaller);
        id = second_id;
    }
    cohort_of.extend(smaller.watchers.iter().map(|watcher| (*watcher, id)));
    larger.watchers.extend(smaller.watchers);
    (id, larger)
}

/// The lagging watchers. Empty cohorts, and streams without a cohort, are removed at once.
#[derive(Debug, Default)]
pub struct Backlog {
    /// The cohorts of each stream, by their next revision.
    streams: BTreeMap<StreamId, BTreeMap<i64, CohortId>>,
    cohorts: HashMap<CohortId, Cohort>,
    cohort_of: BTreeMap<WatcherId, CohortId>,
    last_cohort_id: u64,
}

impl Backlog {
    /// Adds a watcher that is not in the backlog.
    pub fn add(&mut self, watcher: WatcherId, stream: StreamId, next: i64) {
        // The new id remains unused if the stream already has a cohort for this revision.
        self.last_cohort_id += 1;
        let by_next = self.streams.entry(stream).or_default();
        let id = *by_next.entry(next).or_insert(CohortId(self.last_cohort_id));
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

    /// Advances to `to` all watchers of `stream` whose next revision is in `from..=to`. Their
    /// cohorts are merged, always the smaller into the larger, so a watcher changes its cohort only
    /// a logarithmic number of times.
    pub fn advance(&mut self, stream: StreamId, from: i64, to: i64) {
        let Some(by_next) = self.streams.get_mut(&stream) else { return };
        let mut merged: Option<(CohortId, Cohort)> = None;
        while let Some((&at, &id)) = by_next.range(from..=to).next() {
            by_next.remove(&at);
            let Some(cohort) = self.cohorts.remove(&id) else { continue };
            merged = Some(match merged {
                None => (id, cohort),
                Some(so_far) => merge(so_far, (id, cohort), &mut self.cohort_of),
            });
        }
        if let Some((id, cohort)) = merged {
            by_next.insert(to, id);
            self.cohorts.insert(id, Cohort { next: to, ..cohort });
        }
    }
}
