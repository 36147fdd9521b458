//! The steady time of the store (docs/design/replication.md#time), and which revision could be read
//! when.

use std::sync::atomic::Ordering;

use super::MemberStatus;
use crate::replica::deadline::LeaderClock;

impl MemberStatus {
    /// The steady time, in milliseconds since the epoch: proposals are stamped with it. It goes on
    /// while the consensus loop runs, and a change of the time of day does not move it.
    pub fn steady_ms(&self) -> i64 {
        self.time.steady_ms.load(Ordering::Acquire)
    }

    /// A steady time, and a revision that could be read then. That is the newest revision, or the
    /// one before it until the consensus loop has run again.
    pub fn settled(&self) -> (i64, i64) {
        let revision = self.time.settled.load(Ordering::Acquire);
        (self.time.settled_at.load(Ordering::Acquire), revision)
    }

    /// The clock of the newest leader that has sent it to this member.
    pub fn leader_clock(&self) -> Option<LeaderClock> {
        *self.time.leader_clock.lock()
    }

    pub(in crate::replica) fn set_leader_clock(&self, clock: Option<LeaderClock>) {
        *self.time.leader_clock.lock() = clock;
    }

    /// Publishes the steady time, and the newest revision that can be read now.
    pub(in crate::replica) fn set_time(&self, steady_ms: i64, revision: i64) {
        let time = &self.time;
        time.steady_ms.store(steady_ms, Ordering::Release);
        if time.settled.load(Ordering::Relaxed) != revision {
            // In this order a reader that comes in between pairs the older revision with the later
            // time.
            time.settled_at.store(steady_ms, Ordering::Release);
            time.settled.store(revision, Ordering::Release);
        }
    }
}
