//! Estimates the time on the clock of the object store that contains the backups, from the
//! sidecar's reports. `now_ms` is always the time on core's monotonic clock.

use std::sync::atomic::{AtomicI64, Ordering};

/// An *offset* is the object store's Unix time minus the monotonic time. It is 0 if it is unknown.
#[derive(Debug, Default)]
pub struct ObjectStoreClock {
    /// The offset according to the latest report.
    latest_offset_ms: AtomicI64,
    /// The offset according to the report before the latest.
    previous_offset_ms: AtomicI64,
}

impl ObjectStoreClock {
    /// Records the object store's time, as the sidecar has reported it.
    pub fn report(&self, unix_ms: i64, now_ms: i64) {
        let offset_ms = unix_ms.saturating_sub(now_ms);
        let previous_ms = self.latest_offset_ms.swap(offset_ms, Ordering::Relaxed);
        self.previous_offset_ms.store(previous_ms, Ordering::Relaxed);
    }

    /// Returns the object store's time at `now_ms`, or `None` before the first report.
    pub(super) fn unix_ms_at(&self, now_ms: i64) -> Option<i64> {
        // A delayed report makes the object store's clock seem behind, so the larger of the last
        // two offsets is used.
        let previous_ms = self.previous_offset_ms.load(Ordering::Relaxed);
        let latest_ms = self.latest_offset_ms.load(Ordering::Relaxed);
        (latest_ms != 0).then(|| previous_ms.max(latest_ms).saturating_add(now_ms))
    }
}
