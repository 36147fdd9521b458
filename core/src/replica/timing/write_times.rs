//! When a write has passed the stages of this member.

use std::collections::VecDeque;

/// Microseconds of the monotonic clock (`clock::monotonic_us`). All writes of an iteration share
/// them.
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

/// The times of the iterations whose entries are not applied.
#[derive(Debug, Default)]
pub(crate) struct ReadyTimes {
    /// The last log index of each iteration, and the times of that iteration.
    iterations: VecDeque<(u64, WriteTimes)>,
}

impl ReadyTimes {
    /// An iteration has appended entries up to `last`, or none.
    pub(crate) fn appended(&mut self, last: u64, taken: i64, appended: i64) {
        // Another leader may have replaced entries.
        while self.iterations.back().is_some_and(|(newest, _)| *newest > last) {
            self.iterations.pop_back();
        }
        if self.iterations.back().is_none_or(|(newest, _)| *newest < last) {
            let times = WriteTimes { taken, appended, ..WriteTimes::default() };
            self.iterations.push_back((last, times));
        }
    }

    /// The entries up to `index` are durable.
    pub(crate) fn synced(&mut self, index: u64, at: i64) {
        let first = self.iterations.partition_point(|(_, times)| times.synced != 0);
        let synced = self.iterations.range_mut(first..).take_while(|(last, _)| *last <= index);
        synced.for_each(|(_, times)| times.synced = at);
    }

    /// The entries up to `index` are committed.
    pub(crate) fn committed(&mut self, index: u64, at: i64) {
        let first = self.iterations.partition_point(|(_, times)| times.committed != 0);
        let last = self.iterations.partition_point(|(last, _)| *last < index);
        for (_, times) in self.iterations.iter_mut().take(last + 1).skip(first.min(last)) {
            times.committed = at;
        }
    }

    /// The times of the iteration with this entry. Earlier iterations are forgotten.
    pub(crate) fn of(&mut self, index: u64) -> WriteTimes {
        while self.iterations.len() > 1
            && self.iterations.front().is_some_and(|(last, _)| *last < index)
        {
            self.iterations.pop_front();
        }
        self.iterations.front().map(|(_, times)| *times).unwrap_or_default()
    }
}
