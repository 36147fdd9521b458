//! The part of `MemberStatus` that describes revisions and time: the visible and the compacted
//! revision, whether reads need a ReadIndex request, and the *steady time*, which is the store's
//! own clock (docs/design/replication.md#time).

use std::sync::atomic::Ordering;

use super::MemberStatus;
use crate::replica::deadline::LeaderClock;

impl MemberStatus {
    /// The newest revision that may be reported to clients.
    pub fn visible_revision(&self) -> i64 {
        self.revisions.visible.load(Ordering::Acquire)
    }

    /// The newest revision that a reader of rows may have seen. It is ahead of
    /// [`Self::visible_revision`] from just before the write of its rows until
    /// [`Self::make_visible`].
    pub fn writing_revision(&self) -> i64 {
        self.revisions.writing.load(Ordering::Acquire)
    }

    /// The revision of the newest compaction; −1 before the first one.
    pub fn compacted(&self) -> i64 {
        self.revisions.compacted.load(Ordering::Acquire)
    }

    /// Whether the store has everything that was ever acknowledged. Then a linearizable read
    /// needs no ReadIndex request.
    pub fn has_all_acknowledged_writes(&self) -> bool {
        self.revisions.has_all_acknowledged_writes.load(Ordering::Acquire)
    }

    /// When a *large change*, which is applied in parts, last made progress, in milliseconds of the
    /// monotonic clock.
    pub fn large_change_at(&self) -> Option<i64> {
        Some(self.revisions.large_change_at.load(Ordering::Relaxed)).filter(|at_ms| *at_ms > 0)
    }

    /// Records that a part of a large change was applied. It uses the time of the last tick,
    /// because the replica bases decisions on this value and never reads a clock itself.
    pub(in crate::replica) fn advance_large_change(&self) {
        // The value 0 means that there has been no large change.
        self.revisions.large_change_at.store(self.ticked_at().max(1), Ordering::Relaxed);
    }

    /// Records that the rows of `revision` are about to be written.
    pub(in crate::replica) fn begin_write(&self, revision: i64) {
        self.revisions.writing.store(revision, Ordering::Release);
    }

    /// Records that the rows of `revision` are written, so that the revision may be reported to
    /// clients.
    pub(in crate::replica) fn make_visible(&self, revision: i64, compacted: i64) {
        self.revisions.compacted.store(compacted, Ordering::Release);
        self.revisions.visible.store(revision, Ordering::Release);
    }

    /// The steady time, in milliseconds since the epoch: proposals are stamped with it. It goes on
    /// while the consensus loop runs, and a change of the time of day does not move it.
    pub fn steady_ms(&self) -> i64 {
        self.time.steady_ms.load(Ordering::Acquire)
    }

    /// Returns a time mark: a steady time, and a revision that was already readable at that time.
    /// The revision is normally the newest, but after a write it stays behind until the consensus
    /// loop has run again.
    pub fn readable_mark(&self) -> (i64, i64) {
        let revision = self.time.settled_revision.load(Ordering::Acquire);
        (self.time.settled_steady_ms.load(Ordering::Acquire), revision)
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
        if time.settled_revision.load(Ordering::Relaxed) != revision {
            // The time is stored first. A concurrent reader may then pair the older revision with
            // the later time, which is still true, but never the newer revision with the earlier
            // time.
            time.settled_steady_ms.store(steady_ms, Ordering::Release);
            time.settled_revision.store(revision, Ordering::Release);
        }
    }
}
