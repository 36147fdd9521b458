//! Decides which raft log entries are kept for backups. The sidecar uploads the log to an object
//! store (the *stored log*) for point-in-time recovery, and core keeps the entries that are not
//! uploaded yet.
//!
//! The sidecar regularly reports how far the stored log reaches. The sidecar of every member does
//! so, because any of them may be the next to upload. All times are on core's monotonic clock,
//! unless their name contains `unix`.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use metastore_backups::Reading;

use super::final_upload::FinalUpload;
use super::object_store_clock::ObjectStoreClock;

/// If the sidecar has not reported for this time, core stops keeping entries for it.
const SILENCE_MS_MAX: i64 = 3_600_000;
/// After a backup, the sidecar gets this multiple of the backup's duration to upload the entries
/// that were written meanwhile.
const CATCH_UP_FACTOR: i64 = 4;

/// What this member knows about the stored log and about the backups that it continues.
#[derive(Debug, Default)]
pub struct StoredLog {
    /// Entries are kept for the sidecar until this time, which each report extends.
    keep_until_ms: AtomicI64,
    /// The newest entry that the object store contains.
    stored_index: AtomicU64,
    /// The newest backup contains the effects of the entries up to this one.
    checkpoint_index: AtomicU64,
    running_backups: AtomicU64,
    /// Until when the sidecar may still be uploading the entries after a finished backup.
    catch_up_until_ms: AtomicI64,
    /// Whether the last truncation of the raft log kept entries only because they are not stored.
    has_deferred_truncation: AtomicBool,
    pub object_store_clock: ObjectStoreClock,
    pub final_upload: FinalUpload,
}

/// The indexes up to which the raft log may be truncated.
pub(in crate::replica) struct TruncationLimits {
    /// The preferred limit, which leaves no gap in the stored log.
    pub(in crate::replica) without_gap: u64,
    /// The fallback limit, which may leave a gap before the newest backup, but none after it.
    pub(in crate::replica) without_gap_after_backup: u64,
}

impl StoredLog {
    /// Records the newest stored entry, as the sidecar has reported it.
    pub fn report(&self, stored_index: u64, now_ms: i64) {
        self.stored_index.store(stored_index, Ordering::Relaxed);
        self.keep_until_ms.store(now_ms + SILENCE_MS_MAX, Ordering::Relaxed);
    }

    /// Keeps all entries until the sidecar's first report, but at most for [`SILENCE_MS_MAX`]. Call
    /// this at the start if the log was being stored before.
    pub(in crate::replica) fn resume(&self) {
        // The monotonic clock begins at 0 with the process, so the duration is also a time.
        self.keep_until_ms.fetch_max(SILENCE_MS_MAX, Ordering::Relaxed);
    }

    /// Whether the log is being stored, so that entries must be kept for the sidecar.
    pub fn is_enabled(&self, now_ms: i64) -> bool {
        now_ms < self.keep_until_ms.load(Ordering::Relaxed)
    }

    /// Returns the time of day to record in new entries, by the host's clock (`unix_ms`) and by the
    /// object store's. Returns `None` if the log is not being stored.
    pub(in crate::replica) fn time_of_day(&self, unix_ms: i64, now_ms: i64) -> Option<Reading> {
        let object_store_unix_ms = self.object_store_clock.unix_ms_at(now_ms);
        self.is_enabled(now_ms).then(|| Reading::of(unix_ms, object_store_unix_ms))
    }

    /// Records that a new backup's checkpoint includes at least the entry `index`.
    pub fn set_checkpoint(&self, index: u64) {
        self.checkpoint_index.store(index, Ordering::Relaxed);
    }

    pub fn begin_backup(&self) {
        self.running_backups.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the end of a backup. `took_ms` is 0 if the backup has failed, because no entries
    /// need to be uploaded after it.
    pub fn end_backup(&self, took_ms: i64, now_ms: i64) {
        let until_ms = now_ms + CATCH_UP_FACTOR * took_ms;
        self.catch_up_until_ms.fetch_max(until_ms, Ordering::Relaxed);
        // `Release` ensures that a thread that sees the lower count also sees the new time.
        self.running_backups.fetch_sub(1, Ordering::Release);
    }

    /// Whether a backup is running, or the sidecar may still be catching up after one.
    ///
    /// During this time the raft log may exceed its size limit, because the sidecar can upload new
    /// entries only after the backup. Otherwise, heavy writes would leave a gap in the stored log
    /// after every backup, and each gap would require another backup.
    pub(in crate::replica) fn has_running_or_recent_backup(&self, now_ms: i64) -> bool {
        self.running_backups.load(Ordering::Acquire) > 0
            || now_ms < self.catch_up_until_ms.load(Ordering::Relaxed)
    }

    /// Returns how far the log may be truncated.
    pub(in crate::replica) fn truncation_limits(&self) -> TruncationLimits {
        let stored = self.stored_index.load(Ordering::Relaxed);
        let checkpoint = self.checkpoint_index.load(Ordering::Relaxed);
        // One more entry is kept in each case, because the sidecar compares the last stored entry
        // with its copy in the object store.
        TruncationLimits {
            without_gap: stored.saturating_sub(1),
            without_gap_after_backup: stored.max(checkpoint).saturating_sub(1),
        }
    }

    /// Whether the last truncation has to be repeated later, when more entries are stored.
    pub fn has_deferred_truncation(&self) -> bool {
        self.has_deferred_truncation.load(Ordering::Relaxed)
    }

    pub(in crate::replica) fn set_deferred_truncation(&self, is_deferred: bool) {
        self.has_deferred_truncation.store(is_deferred, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_may_be_long_during_backups_and_four_times_as_long_after_them() {
        let log = StoredLog::default();
        log.begin_backup();
        log.begin_backup();
        log.end_backup(10, 10);
        assert!(log.has_running_or_recent_backup(1000), "the other one is under way");
        log.end_backup(1000, 1000);
        assert!(log.has_running_or_recent_backup(4999) && !log.has_running_or_recent_backup(5000));
    }

    #[test]
    fn entries_are_kept_until_an_hour_after_the_last_report() {
        let log = StoredLog::default();
        assert!(!log.is_enabled(0));
        log.report(7, 1000);
        assert!(log.is_enabled(SILENCE_MS_MAX) && !log.is_enabled(SILENCE_MS_MAX + 1000));
        log.set_checkpoint(20);
        let limits = log.truncation_limits();
        assert_eq!((limits.without_gap, limits.without_gap_after_backup), (6, 19));
    }

    #[test]
    fn a_clock_that_is_set_is_noticed_at_once_and_a_delayed_report_is_ignored() {
        let log = StoredLog::default();
        log.report(0, 0);
        log.object_store_clock.report(1_000_000, 0);
        log.object_store_clock.report(1_000_250, 9000);
        let skew_ms = |unix_ms| log.time_of_day(unix_ms, 9000).unwrap().skew_ms;
        assert_eq!([1_009_000, 709_000].map(skew_ms), [0, 300_000]);
    }
}
