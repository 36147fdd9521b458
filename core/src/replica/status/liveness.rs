//! Tracks whether the member's loops make progress. The threads `consensus` and `apply` publish the
//! disk call that they are executing, so that a slow disk can be distinguished from a hung loop.

use std::sync::atomic::Ordering;

use super::MemberStatus;
use super::numbers::SharedDiskCall;
use crate::clock;

/// The kind of disk call that a thread is executing.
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

/// The disk call that a thread is executing, and when it began.
#[derive(Debug, Clone, Copy)]
pub struct DiskCall {
    pub operation: Operation,
    /// Microseconds of the monotonic clock.
    pub since_us: i64,
}

/// A consensus loop that has not ticked for 5 seconds counts as stalled.
const STALLED_MS: i64 = 5000;

impl MemberStatus {
    /// When the consensus loop last ticked, in milliseconds of the monotonic clock.
    pub fn ticked_at(&self) -> i64 {
        self.liveness.ticked_at.load(Ordering::Relaxed)
    }

    /// When the consensus loop last applied something, in milliseconds of the monotonic clock.
    pub fn applied_at(&self) -> i64 {
        self.liveness.applied_at.load(Ordering::Relaxed)
    }

    /// The oldest disk call that is under way. A sync of the log in the background counts, too. If
    /// there is no such call, the operation of the result is [`Operation::None`].
    pub fn disk_call(&self) -> DiskCall {
        // A background sync is reported only if the consensus loop is ticking, or is appending to
        // the same log. If the loop is stalled anywhere else, the sync is not the cause, and must
        // not make the stall look like a slow disk.
        let is_ticking = clock::monotonic_ms() - self.ticked_at() < STALLED_MS;
        let is_appending = self.liveness.consensus.get().operation == Operation::LogAppend;
        let syncing = match self.syncing_since() {
            Some(since_ms) if is_ticking || is_appending => {
                DiskCall { operation: Operation::LogSync, since_us: 1000 * since_ms }
            }
            _ => DiskCall { operation: Operation::None, since_us: 0 },
        };
        let consensus = self.liveness.consensus.get();
        let apply = self.liveness.apply.get();
        let calls = [consensus, apply, syncing].into_iter();
        let under_way = calls.filter(|call| call.operation != Operation::None);
        // If no call is under way, `consensus` has the operation `None` too.
        under_way.min_by_key(|call| call.since_us).unwrap_or(consensus)
    }

    /// How long the apply job has been in its current disk call, or 0 if it is in none.
    pub(in crate::replica) fn apply_call_ms(&self) -> i64 {
        let call = self.liveness.apply.get();
        match call.operation {
            Operation::None => 0,
            _ => (clock::monotonic_us() - call.since_us) / 1000,
        }
    }

    /// Whether the newest test read of the thread `upkeep` succeeded.
    pub fn is_local_read_ok(&self) -> bool {
        self.liveness.local_read_ok.load(Ordering::Relaxed)
    }

    /// When the newest test read was, in milliseconds of the monotonic clock.
    pub fn local_read_at(&self) -> i64 {
        self.liveness.local_read_at.load(Ordering::Relaxed)
    }

    pub fn set_local_read(&self, is_ok: bool, now_ms: i64) {
        self.liveness.local_read_ok.store(is_ok, Ordering::Relaxed);
        self.liveness.local_read_at.store(now_ms, Ordering::Relaxed);
    }

    pub(in crate::replica) fn set_ticked_at(&self, now_ms: i64) {
        self.liveness.ticked_at.store(now_ms, Ordering::Relaxed);
    }

    pub(in crate::replica) fn set_applied_at(&self, now_ms: i64) {
        self.liveness.applied_at.store(now_ms, Ordering::Relaxed);
    }

    /// Publishes when the background sync of the log began. `None`: no sync is under way.
    pub(in crate::replica) fn set_syncing(&self, since_ms: Option<i64>) {
        self.liveness.syncing_since.store(since_ms.unwrap_or(0), Ordering::Relaxed);
    }

    fn syncing_since(&self) -> Option<i64> {
        Some(self.liveness.syncing_since.load(Ordering::Relaxed)).filter(|since_ms| *since_ms > 0)
    }

    /// Records that the consensus thread begins a disk call.
    pub(in crate::replica) fn set_consensus_call(&self, operation: Operation) {
        self.liveness.consensus.enter(operation);
    }

    /// Records that the disk call of the consensus thread has returned.
    pub(in crate::replica) fn clear_consensus_call(&self) {
        self.liveness.consensus.operation.store(Operation::None as u8, Ordering::Release);
    }

    /// Records that the apply job begins a disk call, which replaces any call that is recorded.
    pub(in crate::replica) fn set_apply_call(&self, operation: Operation) {
        self.liveness.apply.enter(operation);
    }

    /// Records that the disk call of the apply job has returned, and how long it took if it was a
    /// write.
    pub(in crate::replica) fn clear_apply_call(&self) {
        let ended = self.liveness.apply.get();
        self.liveness.apply.operation.store(Operation::None as u8, Ordering::Release);
        if ended.operation == Operation::StoreWrite {
            let took_us = (clock::monotonic_us() - ended.since_us).max(0).cast_unsigned();
            self.disk.last_write_us.store(took_us, Ordering::Relaxed);
        }
    }
}

impl SharedDiskCall {
    fn enter(&self, operation: Operation) {
        self.since_us.store(clock::monotonic_us(), Ordering::Relaxed);
        self.operation.store(operation as u8, Ordering::Release);
    }

    fn get(&self) -> DiskCall {
        let operation = match self.operation.load(Ordering::Acquire) {
            1 => Operation::LogSync,
            2 => Operation::StoreWrite,
            3 => Operation::LogAppend,
            4 => Operation::LogTruncate,
            5 => Operation::StoreRead,
            _ => Operation::None,
        };
        DiskCall { operation, since_us: self.since_us.load(Ordering::Relaxed) }
    }
}
