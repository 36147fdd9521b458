//! The part of `MemberStatus` that describes the disk: the quota, the bytes written to the log, and
//! the duration of the latest sync and write.

use std::sync::atomic::Ordering;

use super::MemberStatus;

impl MemberStatus {
    /// The bytes that this process has written to the raft log.
    pub fn log_written_bytes() -> u64 {
        crate::raft::log::files::written_bytes()
    }

    /// The effective quota, in bytes; negative: none.
    pub fn quota_bytes(&self) -> i64 {
        self.disk.quota_bytes.load(Ordering::Relaxed)
    }

    pub fn set_quota(&self, bytes: i64) {
        self.disk.quota_bytes.store(bytes, Ordering::Relaxed);
    }

    /// How long the newest sync of the raft log took, in microseconds.
    pub fn last_sync_us(&self) -> u64 {
        self.disk.last_sync_us.load(Ordering::Relaxed)
    }

    pub(in crate::replica) fn set_sync(&self, took_us: u64) {
        self.disk.last_sync_us.store(took_us, Ordering::Relaxed);
    }

    /// How long the newest write to the store took, in microseconds.
    pub fn last_write_us(&self) -> u64 {
        self.disk.last_write_us.load(Ordering::Relaxed)
    }
}
