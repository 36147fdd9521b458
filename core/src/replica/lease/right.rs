//! The *right to renew* leases, on a leader that is not the only voter.
//!
//! With each heartbeat the leader asks the voters to confirm that it still leads. Suppose that a
//! majority confirms a heartbeat that was sent at the time S. Every successor needs a vote from
//! that majority, so it is elected after S. It then restarts all leases, and adds an election
//! timeout to each. It therefore honours every renewal that was acknowledged within an election
//! timeout after S.
//!
//! That holds however early the successor is elected, and however long a message or this process is
//! delayed. In particular, it holds if a transfer's request to campaign arrives long after the
//! leader has aborted that transfer.

/// A request for a confirmation is a ReadIndex request whose number is this bit plus the time at
/// which it was sent. The numbers of other ReadIndex requests are lower.
const CONFIRMATION_BIT: u64 = 1 << 63;

/// All times are milliseconds of the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct RenewalRight {
    /// When the newest request was sent.
    asked_at: Option<i64>,
    /// Whether a heartbeat was due since then.
    has_ticked: bool,
    /// When the newest confirmed request was sent.
    confirmed_at: Option<i64>,
    /// The last time at which a transfer was under way.
    suspended_at: Option<i64>,
}

impl RenewalRight {
    pub(crate) fn tick(&mut self) {
        self.has_ticked = true;
    }

    /// Returns the number of a request if one is due: at once on a new leader, and then after each
    /// tick. A request does not wait for the previous one, so distant voters confirm as often as
    /// near ones.
    pub(crate) fn next_request(&mut self, now_ms: i64) -> Option<u64> {
        // A number is never repeated, because the raft library would count late responses to the
        // first request for the second, and for the reads between them.
        let is_due = self.asked_at.is_none_or(|asked_at| self.has_ticked && asked_at < now_ms);
        if !is_due {
            return None;
        }
        self.has_ticked = false;
        self.asked_at = Some(now_ms);
        Some(CONFIRMATION_BIT | now_ms.cast_unsigned())
    }

    /// Records that a majority has responded to the ReadIndex request `number`. The requests of
    /// reads are ignored.
    pub(crate) fn confirm(&mut self, number: u64) {
        if let Some(sent_at) = number.checked_sub(CONFIRMATION_BIT) {
            self.confirmed_at = self.confirmed_at.max(Some(sent_at.cast_signed()));
        }
    }

    /// Ends the right, because a transfer may elect a successor at any moment. Only the
    /// confirmation of a later request restores it.
    pub(crate) fn suspend(&mut self, now_ms: i64) {
        self.suspended_at = Some(now_ms);
    }

    /// The time at which the right ends, or has ended. Returns `None` if it awaits a confirmation.
    pub(crate) fn ends_at(&self, election_timeout_ms: i64) -> Option<i64> {
        let confirmed_at = self.confirmed_at.filter(|at| Some(*at) > self.suspended_at)?;
        // The last tenth allows for clocks that run at different speeds.
        Some(confirmed_at + election_timeout_ms - election_timeout_ms / 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(right: &mut RenewalRight, now_ms: i64) -> u64 {
        right.tick();
        right.next_request(now_ms).unwrap()
    }

    #[test]
    fn the_right_counts_from_the_sending_of_the_newest_confirmed_request() {
        let mut right = RenewalRight::default();
        let [first, second, _unconfirmed] = [100, 200, 300].map(|at| ask(&mut right, at));
        right.confirm(5000);
        assert_eq!(right.ends_at(1000), None, "the request of a read has no time");
        right.confirm(second);
        right.confirm(first);
        assert_eq!(right.ends_at(1000), Some(1100));
    }

    #[test]
    fn only_a_request_from_after_a_transfer_restores_the_right() {
        let mut right = RenewalRight::default();
        let during = ask(&mut right, 100);
        right.suspend(100);
        right.confirm(during);
        assert_eq!(right.ends_at(1000), None);
        let after = ask(&mut right, 200);
        right.confirm(after);
        assert_eq!(right.ends_at(1000), Some(1100));
    }

    #[test]
    fn each_tick_causes_one_request_with_a_new_number() {
        let mut right = RenewalRight::default();
        assert!(right.next_request(100).is_some());
        assert_eq!(right.next_request(150), None);
        ask(&mut right, 200);
        right.tick();
        assert_eq!(right.next_request(200), None);
        assert!(right.next_request(201).is_some());
    }
}
