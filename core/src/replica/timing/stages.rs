//! Records when a write passes each stage on this member. On the leader, it also measures how long
//! each follower takes to sync an entry that belongs to a traced request.

use std::collections::VecDeque;

use crate::raft::{Follower, TraceContext};

/// The times at which a write passed each stage, in microseconds of the monotonic clock
/// (`clock::monotonic_us`). All writes of one iteration of the consensus loop share these times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteTimes {
    /// The thread `consensus` has taken the command from its queue.
    pub taken: i64,
    /// The entry is in the log.
    pub appended: i64,
    /// The log is durable.
    pub synced: i64,
    pub committed: i64,
    /// The changes are written to the store.
    pub applied: i64,
}

/// The times of the iterations whose entries are not applied yet. A time is 0 until the iteration
/// has reached that stage.
#[derive(Debug, Default)]
pub(crate) struct IterationTimes {
    /// The last log index of each iteration, and the times of that iteration.
    iterations: VecDeque<(u64, WriteTimes)>,
}

impl IterationTimes {
    /// Records the times of an iteration after which the log ends at the index `last`. An iteration
    /// that has appended no entry is not recorded.
    pub(crate) fn record_append(&mut self, last: u64, taken: i64, appended: i64) {
        // Another leader may have replaced entries.
        while self.iterations.back().is_some_and(|(newest, _)| *newest > last) {
            self.iterations.pop_back();
        }
        if self.iterations.back().is_none_or(|(newest, _)| *newest < last) {
            let times = WriteTimes { taken, appended, ..WriteTimes::default() };
            self.iterations.push_back((last, times));
        }
    }

    /// Records that the entries up to `index` became durable at the time `at`.
    pub(crate) fn record_sync(&mut self, index: u64, at: i64) {
        let first = self.iterations.partition_point(|(_, times)| times.synced != 0);
        let synced = self.iterations.range_mut(first..).take_while(|(last, _)| *last <= index);
        for (_, times) in synced {
            times.synced = at;
        }
    }

    /// Records that the entries up to `index` were committed at the time `at`.
    pub(crate) fn record_commit(&mut self, index: u64, at: i64) {
        // These are positions in `iterations`.
        let first_uncommitted = self.iterations.partition_point(|(_, times)| times.committed != 0);
        let with_entry = self.iterations.partition_point(|(last, _)| *last < index);
        // The iteration with this entry gets the time even if a part of it was committed before.
        let first = first_uncommitted.min(with_entry);
        for (_, times) in self.iterations.iter_mut().take(with_entry + 1).skip(first) {
            times.committed = at;
        }
    }

    /// Forgets the iterations before the entry `index`, and returns the times of the iteration that
    /// appended that entry. The newest iteration is never forgotten.
    pub(crate) fn advance_to(&mut self, index: u64) -> WriteTimes {
        while self.iterations.len() > 1
            && self.iterations.front().is_some_and(|(last, _)| *last < index)
        {
            self.iterations.pop_front();
        }
        self.iterations.front().map(|(_, times)| *times).unwrap_or_default()
    }
}

/// At most 256 traced entries are tracked at a time. Further entries are not measured.
const ENTRIES_MAX: usize = 256;
/// The number of acknowledgements from followers that are kept. If the acknowledgement of an entry
/// has been evicted, the replication time of that entry is overestimated.
const ACKS_MAX: usize = 256;
/// A follower that has not acknowledged an entry after 10 seconds counts as down.
const TIMEOUT_US: i64 = 10_000_000;

/// The interval from sending an entry until `member` acknowledged that it has synced the entry, in
/// microseconds of the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct Replicated {
    pub trace: TraceContext,
    pub member: u64,
    pub from: i64,
    pub to: i64,
}

/// A traced entry that some followers have not acknowledged yet.
#[derive(Debug)]
struct TracedEntry {
    index: u64,
    trace: TraceContext,
    sent_at: i64,
    /// The followers whose time has been reported, because they have the entry or have timed out.
    reported: Vec<u64>,
}

/// A follower has acknowledged all entries up to `index`.
#[derive(Debug)]
struct Acknowledged {
    member: u64,
    index: u64,
    at: i64,
}

/// The leader's measurements of how long the followers take to sync traced entries.
#[derive(Debug, Default)]
pub(crate) struct ReplicationTimes {
    entries: Vec<TracedEntry>,
    /// Recent acknowledgements, oldest first. The leader learns that an entry is traced when it
    /// applies the entry, which on a slow disk is long after the followers have acknowledged it.
    acks: VecDeque<Acknowledged>,
}

impl ReplicationTimes {
    /// Starts to measure the replication of a traced entry.
    pub(crate) fn track(&mut self, index: u64, trace: TraceContext, sent_at: i64) {
        if self.entries.len() < ENTRIES_MAX {
            self.entries.push(TracedEntry { index, trace, sent_at, reported: Vec::new() });
        }
    }

    /// Records that a follower has acknowledged all entries up to `index`.
    pub(crate) fn record_ack(&mut self, member: u64, index: u64, at: i64) {
        let last = self.acks.iter().rev().find(|it| it.member == member);
        if last.is_some_and(|last| last.index == index) {
            return;
        }
        if self.acks.len() == ACKS_MAX {
            self.acks.pop_front();
        }
        self.acks.push_back(Acknowledged { member, index, at });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Appends an interval to `intervals` for each follower that has newly acknowledged a tracked
    /// entry, or has not done so within 10 seconds. An entry is no longer tracked once all
    /// followers have been reported.
    pub(crate) fn collect(
        &mut self,
        followers: &[Follower],
        now: i64,
        intervals: &mut Vec<Replicated>,
    ) {
        for entry in &mut self.entries {
            let has_timed_out = now - entry.sent_at > TIMEOUT_US;
            for follower in followers {
                let is_reportable = follower.matched >= entry.index || has_timed_out;
                if !is_reportable || entry.reported.contains(&follower.id) {
                    continue;
                }
                entry.reported.push(follower.id);
                let acked_at = acknowledged_at(&self.acks, follower.id, entry.index).unwrap_or(now);
                // Entries that are applied together share the send time of the newest one, so the
                // acknowledgement of an older entry may precede `sent_at`.
                intervals.push(Replicated {
                    trace: entry.trace,
                    member: follower.id,
                    from: entry.sent_at,
                    to: acked_at.max(entry.sent_at),
                });
            }
        }
        self.entries.retain(|entry| entry.reported.len() < followers.len());
    }
}

/// When the member first acknowledged the entry.
fn acknowledged_at(acks: &VecDeque<Acknowledged>, member: u64, index: u64) -> Option<i64> {
    let newest_first = acks.iter().rev().filter(|it| it.member == member);
    newest_first.take_while(|it| it.index >= index).last().map(|it| it.at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_leader_does_not_make_a_follower_look_slow() {
        let followers = |matched: [u64; 2]| {
            [(2, matched[0]), (3, matched[1])].map(|(id, matched)| Follower {
                id,
                votes: true,
                matched,
                is_active: true,
            })
        };
        let mut times = ReplicationTimes::default();
        let mut seen = Vec::new();
        for (member, index, at) in [(2, 6, 900), (3, 6, 950), (2, 7, 1100), (2, 8, 5000)] {
            times.record_ack(member, index, at);
        }
        // The leader applies the entry only now.
        times.track(7, TraceContext([0; 25]), 1000);
        times.collect(&followers([8, 6]), 9000, &mut seen);
        times.record_ack(3, 7, 9500);
        times.collect(&followers([8, 7]), 9600, &mut seen);
        let seen: Vec<_> = seen.iter().map(|it| (it.member, it.from, it.to)).collect();
        assert_eq!(seen, [(2, 1000, 1100), (3, 1000, 9500)]);
        assert!(times.is_empty());
    }
}
