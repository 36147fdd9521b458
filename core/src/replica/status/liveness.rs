//! Whether the member's loops make progress. The consensus thread publishes which disk call it is
//! in, so that a slow disk can be told from a hung loop.

use std::sync::atomic::Ordering;

use super::MemberStatus;
use crate::clock;

/// A disk call that the consensus thread is inside of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Operation {
    None = 0,
    LogSync = 1,
    StoreWrite = 2,
    LogAppend = 3,
    LogTruncate = 4,
    StoreRead = 5,
}

impl Operation {
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "",
            Self::LogSync => "log sync",
            Self::StoreWrite => "store write",
            Self::LogAppend => "log append",
            Self::LogTruncate => "log truncation",
            Self::StoreRead => "store read",
        }
    }
}

/// A consensus loop that has not ticked for 5 seconds counts as stalled.
const STILL_MS: i64 = 5000;

impl MemberStatus {
    /// When the consensus loop last ticked, and when it last applied something, on the monotonic
    /// clock.
    pub fn moved_at(&self) -> (i64, i64) {
        let (ticked_at, applied_at) = (&self.liveness.ticked_at, &self.liveness.applied_at);
        (ticked_at.load(Ordering::Relaxed), applied_at.load(Ordering::Relaxed))
    }

    /// The disk call that the consensus thread is inside of, and since when, in microseconds of the
    /// monotonic clock. With several members the log syncs in the background, and that counts, too.
    pub fn operation(&self) -> (Operation, i64) {
        // A background sync is reported only while the loop ticks: it cannot explain a stalled
        // loop.
        let is_ticking = clock::monotonic_ms() - self.moved_at().0 < STILL_MS;
        let syncing_since = self.syncing_since().filter(|_| is_ticking);
        let operation = match self.liveness.operation.load(Ordering::Acquire) {
            1 => Operation::LogSync,
            2 => Operation::StoreWrite,
            3 => Operation::LogAppend,
            4 => Operation::LogTruncate,
            5 => Operation::StoreRead,
            _ => match syncing_since {
                Some(since_ms) => return (Operation::LogSync, 1000 * since_ms),
                None => Operation::None,
            },
        };
        (operation, self.liveness.operation_since.load(Ordering::Relaxed))
    }

    /// Whether the newest test read of the thread `upkeep` succeeded, and when that was.
    pub fn local_read(&self) -> (bool, i64) {
        let (is_ok, at) = (&self.liveness.local_read_ok, &self.liveness.local_read_at);
        (is_ok.load(Ordering::Relaxed), at.load(Ordering::Relaxed))
    }

    pub fn set_local_read(&self, is_ok: bool, now_ms: i64) {
        self.liveness.local_read_ok.store(is_ok, Ordering::Relaxed);
        self.liveness.local_read_at.store(now_ms, Ordering::Relaxed);
    }

    pub(in crate::replica) fn set_tick(&self, now_ms: i64) {
        self.liveness.ticked_at.store(now_ms, Ordering::Relaxed);
    }

    pub(in crate::replica) fn set_apply(&self, now_ms: i64) {
        self.liveness.applied_at.store(now_ms, Ordering::Relaxed);
    }

    /// Publishes when the background sync of the log began. `None`: no sync is under way.
    pub(in crate::replica) fn set_syncing(&self, since_ms: Option<i64>) {
        self.liveness.syncing_since.store(since_ms.unwrap_or(0), Ordering::Relaxed);
    }

    fn syncing_since(&self) -> Option<i64> {
        Some(self.liveness.syncing_since.load(Ordering::Relaxed)).filter(|since_ms| *since_ms > 0)
    }

    /// The consensus thread begins a disk call.
    pub(in crate::replica) fn enter(&self, operation: Operation) {
        self.liveness.operation_since.store(clock::monotonic_us(), Ordering::Relaxed);
        self.liveness.operation.store(operation as u8, Ordering::Release);
    }

    /// The call has returned.
    pub(in crate::replica) fn leave(&self) {
        let was = self.liveness.operation.swap(Operation::None as u8, Ordering::AcqRel);
        if was == Operation::StoreWrite as u8 {
            let since = self.liveness.operation_since.load(Ordering::Relaxed);
            let took_us = (clock::monotonic_us() - since).max(0).cast_unsigned();
            self.disk.last_write_us.store(took_us, Ordering::Relaxed);
        }
    }
}
