//! Decides whether this member may continue to send a snapshot to another member. During the
//! transfer, the disk keeps files that the store has replaced, and log entries that the other
//! member needs next.

use std::sync::Arc;

use crate::replica::status::MemberStatus;
use crate::replica::status::reservations::Level;

/// The receiver's speed is judged only after this time, so that a slow moment does not end the
/// transfer.
const TIMEOUT_MS: i64 = 300_000;
/// A receiver that takes this many bytes a second is never too slow.
const SPEED_ENOUGH: u64 = 1 << 20;

#[derive(Debug)]
pub struct TransferCost {
    status: Arc<MemberStatus>,
    /// Whether disk space was already low when the transfer began. Then [`Level::Low`] does not end
    /// the transfer: a member with a larger disk must be able to join.
    was_low: bool,
    since_ms: i64,
    /// Bytes that the receiver has taken.
    taken: u64,
    /// Bytes of log entries that this member had applied when the transfer began.
    applied_bytes_at_start: u64,
}

impl TransferCost {
    /// Starts to track a transfer that begins at `now_ms`.
    pub fn new(status: Arc<MemberStatus>, now_ms: i64) -> Self {
        let was_low = status.space.level() == Level::Low;
        let applied_bytes_at_start = status.applied_bytes();
        Self { status, was_low, since_ms: now_ms, taken: 0, applied_bytes_at_start }
    }

    /// Records that the receiver has taken `bytes` more.
    pub fn record_received(&mut self, bytes: usize) {
        self.taken += bytes as u64;
    }

    /// Returns why the transfer must be aborted, or `None` if it may continue. After an abort, the
    /// receiver requests a newer snapshot.
    pub fn abort_reason(&self, now_ms: i64) -> Option<&'static str> {
        let space = &self.status.space;
        let has_space_for_deletes = space.left_for_deletes().is_enough;
        let has_become_low = space.level() == Level::Low && !self.was_low;
        if has_become_low || !has_space_for_deletes {
            return Some("the disk of this member fills, and the transfer keeps old files on it");
        }
        let age_ms = now_ms - self.since_ms;
        let bytes_at_enough_speed = age_ms.unsigned_abs() / 1000 * SPEED_ENOUGH;
        // A receiver that is slower than the new writes would never catch up.
        let written = self.status.applied_bytes() - self.applied_bytes_at_start;
        if age_ms >= TIMEOUT_MS && self.taken < bytes_at_enough_speed.min(written) {
            return Some(
                "the receiver reads less than 1 MiB a second, and less than clients write",
            );
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::status::reservations::Measured;

    fn status(level: Level) -> Arc<MemberStatus> {
        let status = Arc::new(MemberStatus::new());
        set_space(&status, level, 100 << 20);
        status
    }

    fn set_space(status: &MemberStatus, level: Level, for_deletes: u64) {
        let for_rewriting = 20 << 20;
        status.space.measure(|| Measured {
            level,
            for_growth: 0,
            for_following: 0,
            for_deletes,
            for_rewriting,
        });
    }

    #[test]
    fn a_transfer_ends_when_the_disk_fills() {
        let status = status(Level::Ample);
        let cost = TransferCost::new(Arc::clone(&status), 0);
        assert_eq!(cost.abort_reason(0), None);
        set_space(&status, Level::Between, 100 << 20);
        assert_eq!(cost.abort_reason(0), None, "no alarm is due");
        set_space(&status, Level::Low, 100 << 20);
        assert!(cost.abort_reason(0).is_some());
    }

    #[test]
    fn a_member_can_join_while_the_disk_is_low_but_not_full() {
        let status = status(Level::Low);
        let cost = TransferCost::new(Arc::clone(&status), 0);
        assert_eq!(cost.abort_reason(0), None);
        set_space(&status, Level::Low, 1 << 20);
        assert!(cost.abort_reason(0).is_some());
    }

    #[test]
    fn a_transfer_ends_when_the_receiver_never_catches_up() {
        let status = status(Level::Ample);
        let after_period = |taken: usize, written: usize| {
            let mut cost = TransferCost::new(Arc::clone(&status), 0);
            cost.record_received(taken);
            status.add_applied_bytes(written);
            assert_eq!(cost.abort_reason(TIMEOUT_MS - 1), None);
            cost.abort_reason(TIMEOUT_MS).is_some()
        };
        assert!(after_period(5 << 20, 6 << 20));
        assert!(!after_period(5 << 20, 5 << 20), "it is as fast as the writes");
        assert!(!after_period(300 << 20, 9 << 30), "it takes 1 MiB a second");
    }

    #[test]
    fn a_burst_of_writes_does_not_end_a_long_transfer() {
        let status = status(Level::Ample);
        let mut cost = TransferCost::new(Arc::clone(&status), 0);
        cost.record_received(2 << 30);
        status.add_applied_bytes(1 << 30);
        assert_eq!(cost.abort_reason(12 * TIMEOUT_MS), None);
    }
}
