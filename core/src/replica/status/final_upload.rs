//! Lets a stopping core wait until the sidecar has uploaded the last raft log entries to the
//! backups. All times are on core's monotonic clock.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// A running sidecar reports at shorter intervals than this, so a stopping core waits no longer for
/// the next report.
const REPORT_TIMEOUT_MS: i64 = 1500;

#[derive(Debug, Default)]
pub struct FinalUpload {
    /// The sidecar counts as uploading until this time. It is 0 if nothing is left to upload.
    uploading_until_ms: AtomicI64,
    /// Whether core is stopping, and has begun to wait for the sidecar.
    is_core_waiting: AtomicBool,
}

impl FinalUpload {
    /// Records the sidecar's report on whether it has uploaded everything.
    pub fn report(&self, is_done: bool, now_ms: i64) {
        let until_ms = if is_done { 0 } else { now_ms + REPORT_TIMEOUT_MS };
        self.uploading_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// Whether the sidecar may still upload entries.
    pub fn is_pending(&self, now_ms: i64) -> bool {
        now_ms < self.uploading_until_ms.load(Ordering::Relaxed)
    }

    /// Records that core is stopping. The sidecar learns this from the response to its next report.
    pub fn begin_waiting(&self) {
        self.is_core_waiting.store(true, Ordering::Relaxed);
    }

    pub fn is_core_waiting(&self) -> bool {
        self.is_core_waiting.load(Ordering::Relaxed)
    }
}
