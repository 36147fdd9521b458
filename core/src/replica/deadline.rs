//! Computes the time after which a proposal must no longer enter the log
//! (docs/design/replication.md).
//!
//! A proposal expires no later than its call times out. The proposer converts that moment to the
//! leader's clock, using a clock reading that the leader has sent. The leader's clock has advanced
//! by the time the reading arrives, so a network delay can only make a proposal expire earlier. The
//! clocks need not agree, but must run at about the same rate.

/// The times of the call that waits for a proposal, in milliseconds of the monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallTimes {
    pub proposed_ms: i64,
    /// When the caller gives up, even if the request timeout has not passed.
    pub deadline_ms: i64,
}

impl CallTimes {
    /// A call that waits for the request timeout.
    pub const fn without_deadline(proposed_ms: i64) -> Self {
        Self { proposed_ms, deadline_ms: i64::MAX }
    }
}

/// What is needed to decide, at the time `now_ms`, whether a proposal has timed out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeout {
    pub(crate) now_ms: i64,
    pub(crate) length_ms: i64,
    /// When a large change, which is applied in parts, last made progress. Progress restarts this
    /// timeout, as it restarts the request timeout.
    pub(crate) progress_ms: Option<i64>,
}

impl Timeout {
    /// When the proposal of `call` expires: at the end of the timeout, or at the caller's deadline
    /// if that is earlier.
    pub(crate) fn expiry(self, call: CallTimes) -> i64 {
        let since_ms = call.proposed_ms.max(self.progress_ms.unwrap_or(i64::MIN));
        call.deadline_ms.min(since_ms.saturating_add(self.length_ms))
    }

    pub(crate) fn has_expired(self, call: CallTimes) -> bool {
        self.expiry(call) <= self.now_ms
    }
}

/// A lower bound of the clock of the leader of `term`, relative to this member's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderClock {
    pub term: u64,
    offset_ms: i64,
}

impl LeaderClock {
    /// Estimates the leader's clock from its reading `leader_ms`, which arrived when this member's
    /// clock showed `own_ms`.
    pub(crate) fn heard(term: u64, leader_ms: i64, own_ms: i64) -> Self {
        Self { term, offset_ms: leader_ms.saturating_sub(own_ms) }
    }

    /// The leader's clock shows at least this when this member's clock shows `own_ms`.
    pub fn at(self, own_ms: i64) -> i64 {
        own_ms.saturating_add(self.offset_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_change_extends_the_timeout_and_not_the_deadline() {
        let call = CallTimes { proposed_ms: 1000, deadline_ms: 20_000 };
        let expiry = |progress_ms| Timeout { now_ms: 0, length_ms: 6500, progress_ms }.expiry(call);
        let expiries = [None, Some(500), Some(9000), Some(19_000)].map(expiry);
        assert_eq!(expiries, [7500, 7500, 15_500, 20_000]);
    }
}
