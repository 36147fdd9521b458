//! The pause between voluntary leadership transfers, which a leader makes on its own initiative
//! because it is slow or another voter has a higher priority.
//!
//! Every member keeps a copy of the backoff in memory and merges the other members' copies into it,
//! so the pause outlasts a change of leader and the restart of a member.

/// The pause after a requested transfer, and after the first voluntary one.
const PAUSE_MINUTES: i64 = 5;
/// The pause doubles with each recent transfer up to this count, at which it is 320 minutes.
const COUNT_MAX: u32 = 7;
/// Each period of this length without a transfer undoes one doubling. As a result, there are at
/// most 12 transfers a day.
const DECAY_MINUTES: i64 = 240;
/// Added to every pause. A member converts the times in another member's response relative to the
/// start of its own ping, so its copy may be up to 3 seconds too early.
const MARGIN_SECONDS: i64 = 3;

/// The newest voluntary transfer in the cluster, whether or not it succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastTransfer {
    pub at_ms: i64,
    /// The number of recent transfers, including this one.
    pub count: u32,
}

/// Times are on this member's monotonic clock, and may precede its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backoff {
    /// The newest voluntary transfer of any leader, as far as this member knows.
    pub last_voluntary: Option<LastTransfer>,
    /// When an operator or a take-over last requested a transfer.
    pub requested_at_ms: Option<i64>,
}

impl Backoff {
    /// The time until the next voluntary transfer is allowed, or 0 if it is allowed now.
    /// `minute_ms` is the length of a minute, which tests shorten.
    pub fn remaining_ms(&self, now_ms: i64, minute_ms: i64) -> i64 {
        let end = |at_ms: i64, count: u32| {
            let minutes = PAUSE_MINUTES << (count.clamp(1, COUNT_MAX) - 1);
            at_ms + minutes * minute_ms + MARGIN_SECONDS * minute_ms / 60
        };
        let after_last = self.last_voluntary.map(|last| end(last.at_ms, last.count));
        let after_request = self.requested_at_ms.map(|at_ms| end(at_ms, 1));
        after_last.max(after_request).map_or(0, |end_ms| end_ms.saturating_sub(now_ms).max(0))
    }

    /// Records a voluntary transfer at `now_ms`, after reducing the count by one for each decay
    /// period since the previous transfer.
    pub fn record_transfer(&mut self, now_ms: i64, minute_ms: i64) {
        let earlier = self.last_voluntary.map_or(0, |last| {
            let periods = now_ms.saturating_sub(last.at_ms) / (DECAY_MINUTES * minute_ms);
            last.count.saturating_sub(u32::try_from(periods).unwrap_or(u32::MAX))
        });
        self.last_voluntary =
            Some(LastTransfer { at_ms: now_ms, count: earlier.min(COUNT_MAX - 1) + 1 });
    }

    /// Keeps the later transfer and the later request. Returns whether the transfer was taken from
    /// `other`.
    pub fn merge(&mut self, other: Self) -> bool {
        self.requested_at_ms = self.requested_at_ms.max(other.requested_at_ms);
        let is_later = other.last_voluntary.map(|last| last.at_ms)
            > self.last_voluntary.map(|last| last.at_ms);
        if is_later {
            self.last_voluntary = other.last_voluntary;
        }
        is_later
    }
}
