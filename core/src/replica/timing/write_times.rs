//! When a write has passed the stages of this member.

use std::collections::VecDeque;

/// Microseconds of the monotonic clock (`clock::monotonic_us`). All writes of a turn share them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteTimes {
    /// The thread `consensus` has taken the command from its queue.
    pub taken: i64,
    /// The entry is in the log.
    pub appended: i64,
    /// The log is durable.
    pub synced: i64,
    pub committed: i64,
    /// The rows are written.
    pub applied: i64,
}

/// The times of the turns whose entries are not applied.
#[derive(Debug, Default)]
pub(crate) struct ReadyTimes {
    /// The last log index of each turn, and the times of that turn.
    turns: VecDeque<(u64, WriteTimes)>,
}

impl ReadyTimes {
    /// A turn has appended entries up to `last`, or none.
    pub(crate) fn appended(&mut self, last: u64, taken: i64, appended: i64) {
        // Another leader may have replaced entries.
        while self.turns.back().is_some_and(|(newest, _)| *newest > last) {
            self.turns.pop_back();
        }
        if self.turns.back().is_none_or(|(newest, _)| *newest < last) {
            let times = WriteTimes { taken, appended, ..WriteTimes::default() };
            self.turns.push_back((last, times));
        }
    }

    /// Records the time of a sync for all turns that were not synced yet.
    pub(crate) fn synced(&mut self, at: i64) {
        for (_, times) in self.turns.iter_mut().rev().take_while(|(_, times)| times.synced == 0) {
            times.synced = at;
        }
    }

    /// The times of the turn with this entry. Earlier turns are forgotten.
    pub(crate) fn of(&mut self, index: u64) -> WriteTimes {
        while self.turns.len() > 1 && self.turns.front().is_some_and(|(last, _)| *last < index) {
            self.turns.pop_front();
        }
        self.turns.front().map(|(_, times)| *times).unwrap_or_default()
    }
}
