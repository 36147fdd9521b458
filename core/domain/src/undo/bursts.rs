//! Groups the deletions in the history into *bursts*, which are series of deletions without a long
//! pause. `undo --list` shows them, so that an operator can find the revision before an accident.
//!
//! A Kubernetes object counts as deleted from the write that *marks* it with a `deletionTimestamp`,
//! because only an earlier revision restores it permanently. Between the mark and the removal of
//! its key, the object is *terminating*.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::page::{KEY_OVERHEAD_BYTES, resource};
use crate::usage::names::shown;

/// The number of keys that a burst lists as examples.
const KEYS_NAMED: usize = 5;
/// The pause that ends a burst.
const PAUSE: Pause = Pause { ms: 2000, revisions: 100 };
/// The pause that ends a burst while one of its objects is terminating. Kubernetes waits 5 s before
/// it empties a namespace, and usually gives a pod 30 s.
const PAUSE_WHILE_TERMINATING: Pause = Pause { ms: 60_000, revisions: 20_000 };
/// Above this amount of memory, all terminating objects are forgotten. A forgotten object is
/// counted a second time when its key is removed.
const TERMINATING_BYTES_MAX: usize = 16 << 20;

/// The resources for which deleting an object also deletes the objects that it contains.
const CONTAINERS: [&[u8]; 2] = [b"namespaces", b"customresourcedefinitions"];

/// The longest gap within a burst. `revisions` applies only if the times are unknown or inexact.
struct Pause {
    ms: u64,
    revisions: i64,
}

/// A write in the history that deleted a key, or marked an object for deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    pub key: Bytes,
    pub revision: i64,
    pub kind: DeletionKind,
    pub has_lease: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionKind {
    /// A key without a `deletionTimestamp` was deleted.
    Deleted,
    /// A Kubernetes object got a `deletionTimestamp`.
    Marked,
    /// An object with a `deletionTimestamp` was deleted.
    Finalized,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    pub revision: i64,
    pub time_ms: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Burst {
    pub first: Moment,
    pub last: Moment,
    pub count: u64,
    /// The first keys, as text.
    pub keys: Vec<String>,
    /// The number of objects that were marked in this burst, and are not yet removed.
    terminating_count: u64,
}

/// Receives the deletions in the order of their revisions, and keeps the newest bursts.
#[derive(Debug, Clone)]
pub struct Bursts {
    limit: usize,
    include_leased: bool,
    /// The time that is given for a deletion may be too early by up to this much.
    time_error_ms: u64,
    /// The newest bursts, oldest first. The last one is kept even if `limit` is 0.
    kept: VecDeque<Burst>,
    /// The number of all bursts, including those that are no longer kept.
    pub total_bursts: u64,
    /// The number of deletions that were skipped because the key had a lease.
    pub skipped_leased: u64,
    /// The revision at which each terminating object was marked.
    terminating: BTreeMap<Bytes, i64>,
    terminating_bytes: usize,
    /// Whether the last counted deletion marked an object of one of the `CONTAINERS`.
    last_marked_a_container: bool,
}

impl Bursts {
    /// Creates an empty list that keeps the newest `limit` bursts.
    pub fn new(limit: usize, include_leased: bool, time_error_ms: u64) -> Self {
        Self {
            limit,
            include_leased,
            time_error_ms,
            kept: VecDeque::new(),
            total_bursts: 0,
            skipped_leased: 0,
            terminating: BTreeMap::new(),
            terminating_bytes: 0,
            last_marked_a_container: false,
        }
    }

    pub fn clear(&mut self) {
        *self = Self::new(self.limit, self.include_leased, self.time_error_ms);
    }

    /// Adds a deletion to the last burst, or begins a new burst. Revisions must not decrease.
    pub fn add(&mut self, deletion: &Deletion, time_ms: Option<i64>) {
        let Deletion { ref key, revision, kind, has_lease } = *deletion;
        if has_lease && !self.include_leased {
            // A marked object is counted as skipped only once, when its key is removed.
            if kind != DeletionKind::Marked {
                self.skipped_leased += 1;
            }
            return;
        }

        let moment = Moment { revision, time_ms };
        // This comes first, because the allowed pause shrinks when the last terminating object is
        // removed.
        let is_continued = self.kept.back().is_some_and(|burst| self.continues(burst, moment));
        let marked_at = self.untrack_terminating(key);
        if let Some(marked_at) = marked_at
            && let Some(burst) = self.last_burst_if_begun_by(marked_at)
        {
            // The object was marked in this burst, so its removal may extend the burst.
            burst.terminating_count -= 1;
            if is_continued {
                burst.last = moment;
            }
        }
        // The object was already counted when it was marked.
        if kind == DeletionKind::Finalized && marked_at.is_some() {
            return;
        }

        // Deleting a namespace or a CRD begins a new burst, unless it follows another such
        // deletion. Otherwise the routine deletions of pods would hide the start of an accident.
        let marks_container = kind == DeletionKind::Marked && CONTAINERS.contains(&resource(key));
        if !is_continued || (marks_container && !self.last_marked_a_container) {
            self.begin(moment);
        }
        self.last_marked_a_container = marks_container;
        if kind == DeletionKind::Marked {
            self.track_terminating(key, revision);
        }
        self.count_in_last_burst(deletion, moment);
    }

    /// The last burst, if it began at or before `revision`.
    fn last_burst_if_begun_by(&mut self, revision: i64) -> Option<&mut Burst> {
        self.kept.back_mut().filter(|burst| burst.first.revision <= revision)
    }

    fn count_in_last_burst(&mut self, deletion: &Deletion, moment: Moment) {
        let Some(burst) = self.kept.back_mut() else { return };
        burst.last = moment;
        burst.count += 1;
        if deletion.kind == DeletionKind::Marked {
            burst.terminating_count += 1;
        }
        if burst.keys.len() < KEYS_NAMED {
            burst.keys.push(shown(&deletion.key));
        }
    }

    /// The newest bursts, oldest first.
    pub fn newest(&self) -> impl Iterator<Item = &Burst> {
        // With a limit of 0, `kept` still contains the last burst.
        self.kept.iter().take(self.limit)
    }

    /// Whether a deletion at `next` follows `burst` without a pause that ends it.
    fn continues(&self, burst: &Burst, next: Moment) -> bool {
        let pause = if burst.terminating_count > 0 { PAUSE_WHILE_TERMINATING } else { PAUSE };
        let is_close_in_revisions = next.revision - burst.last.revision <= pause.revisions;
        let (Some(next_ms), Some(last_ms)) = (next.time_ms, burst.last.time_ms) else {
            return is_close_in_revisions;
        };
        let is_close_in_time = next_ms.abs_diff(last_ms) <= pause.ms + self.time_error_ms;
        let are_times_exact = self.time_error_ms == 0;
        is_close_in_time && (is_close_in_revisions || are_times_exact)
    }

    fn begin(&mut self, first: Moment) {
        if self.kept.len() >= self.limit {
            self.kept.pop_front();
        }
        let burst = Burst { first, last: first, count: 0, keys: Vec::new(), terminating_count: 0 };
        self.kept.push_back(burst);
        self.total_bursts += 1;
    }

    fn track_terminating(&mut self, key: &[u8], revision: i64) {
        if self.terminating_bytes > TERMINATING_BYTES_MAX {
            self.terminating.clear();
            self.terminating_bytes = 0;
        }
        // Copy the key, which may be a slice that keeps a much larger buffer alive.
        self.terminating.insert(Bytes::copy_from_slice(key), revision);
        self.terminating_bytes += key.len() + KEY_OVERHEAD_BYTES;
    }

    /// Removes an object from the terminating ones, and returns the revision of its mark.
    fn untrack_terminating(&mut self, key: &[u8]) -> Option<i64> {
        let marked_at = self.terminating.remove(key)?;
        self.terminating_bytes -= key.len() + KEY_OVERHEAD_BYTES;
        Some(marked_at)
    }
}

#[cfg(test)]
mod tests {
    use super::DeletionKind::{Deleted, Finalized, Marked};
    use super::*;

    type Row = (&'static str, i64, DeletionKind, Option<i64>);

    /// The first revision, the last revision and the count of each burst.
    fn grouped(limit: usize, time_error_ms: u64, rows: &[Row]) -> Vec<(i64, i64, u64)> {
        let mut bursts = Bursts::new(limit, false, time_error_ms);
        for &(key, revision, kind, time_ms) in rows {
            bursts.add(&Deletion { key: key.into(), revision, kind, has_lease: false }, time_ms);
        }
        bursts.newest().map(|it| (it.first.revision, it.last.revision, it.count)).collect()
    }

    #[test]
    fn a_pause_ends_a_burst_by_the_best_measure_that_is_known() {
        let rows = [(10, 0), (5000, 2000), (5001, 4001), (5002, 20_000)];
        let timed = rows.map(|(revision, ms)| ("k", revision, Deleted, Some(ms)));
        assert_eq!(grouped(9, 0, &timed), [(10, 5000, 2), (5001, 5001, 1), (5002, 5002, 1)]);
        assert_eq!(grouped(9, 10_000, &timed), [(10, 10, 1), (5000, 5001, 2), (5002, 5002, 1)]);
        let untimed = rows.map(|(revision, _)| ("k", revision, Deleted, None));
        assert_eq!(grouped(9, 0, &untimed), [(10, 10, 1), (5000, 5002, 3)]);
        assert_eq!(grouped(1, 0, &untimed), [(5000, 5002, 3)]);
        assert_eq!(grouped(0, 0, &untimed), []);
    }

    #[test]
    fn an_object_counts_once_and_from_its_mark() {
        let rows = [
            ("namespace", 10, Marked, Some(0)),
            ("secret", 20, Deleted, Some(5000)),
            ("claim", 21, Marked, Some(5000)),
            ("other", 30, Deleted, Some(600_000)),
            ("claim", 40, Finalized, Some(900_000)),
            ("namespace", 41, Finalized, Some(900_000)),
            ("marked before the history", 50, Finalized, Some(990_000)),
            ("pod", 60, Marked, Some(2_000_000)),
            ("pod", 61, Finalized, Some(2_030_000)),
            ("other", 62, Deleted, Some(2_035_000)),
        ];
        let expected = [(10, 21, 3), (30, 30, 1), (50, 50, 1), (60, 61, 1), (62, 62, 1)];
        assert_eq!(grouped(9, 0, &rows), expected);
    }

    #[test]
    fn a_namespace_begins_a_burst_amid_other_deletes() {
        let rows = [
            ("/r/pods/a/1", 1, Marked, None),
            ("/r/namespaces/b", 2, Marked, None),
            ("/r/namespaces/c", 3, Marked, None),
            ("/r/pods/b/1", 4, Marked, None),
        ];
        assert_eq!(grouped(9, 0, &rows), [(1, 1, 1), (2, 4, 3)]);
    }

    #[test]
    fn objects_that_never_end_take_bounded_memory() {
        let mut bursts = Bursts::new(1, false, 0);
        for revision in 0..100_000 {
            let key = Bytes::from(revision.to_string());
            bursts.add(&Deletion { key, revision, kind: Marked, has_lease: false }, None);
        }
        assert!(bursts.terminating.len() * KEY_OVERHEAD_BYTES <= TERMINATING_BYTES_MAX);
    }
}
