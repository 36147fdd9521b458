//! Decides which raft log entries are kept for backups. The sidecar uploads the log to an object
//! store (the *stored log*) for point-in-time recovery, and core keeps the entries that are not
//! uploaded yet.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use metastore_backups::Reading;

/// If the sidecar has not reported for this time, core stops keeping entries for it.
const SILENCE_MS_MAX: i64 = 3_600_000;
/// After a backup, the sidecar gets this multiple of the backup's duration to upload the entries
/// that were written meanwhile.
const CATCH_UP_FACTOR: i64 = 4;
/// A running sidecar calls at shorter intervals than this, so a stopping core waits no longer for
/// the next call.
const PRESENT_MS: i64 = 1500;

/// A part of `MemberStatus`. The sidecar of every member reports, because any may upload next.
#[derive(Debug, Default)]
pub struct StoredLog {
    /// Entries are kept until this time. 0: the sidecar has not called yet.
    keep_until_ms: AtomicI64,
    /// The newest entry that the object store contains.
    stored_index: AtomicU64,
    /// The newest checkpoint for a backup has the entries up to here.
    checkpoint_index: AtomicU64,
    /// The number of backups that are under way.
    backups: AtomicU64,
    /// Until when the sidecar may still be uploading the entries after a finished backup.
    catch_up_until_ms: AtomicI64,
    /// See [`Self::is_holding`].
    is_holding: AtomicBool,
    /// The object store's clock minus the monotonic clock, according to the latest report. 0 means
    /// that it is not known.
    latest_offset_ms: AtomicI64,
    /// The same according to the report before the latest.
    previous_offset_ms: AtomicI64,
    /// A stopping core waits for the sidecar until this time.
    present_until_ms: AtomicI64,
    /// Whether core is stopping, and has begun to wait for the sidecar.
    is_waiting: AtomicBool,
}

/// The indexes up to which the raft log may be truncated.
pub(in crate::replica) struct TruncationLimits {
    /// The preferred limit, which leaves no gap in the stored log.
    pub(in crate::replica) without_gap: u64,
    /// The limit that only leaves no gap after the newest backup.
    pub(in crate::replica) without_gap_after_backup: u64,
}

impl StoredLog {
    /// Records the newest stored entry, as the sidecar has reported it.
    pub fn report(&self, stored_index: u64, now_ms: i64) {
        self.stored_index.store(stored_index, Ordering::Relaxed);
        self.keep_until_ms.store(now_ms + SILENCE_MS_MAX, Ordering::Relaxed);
    }

    /// Records the object store's clock, as the sidecar has reported it.
    pub fn report_clock(&self, store_unix_ms: i64, now_ms: i64) {
        let offset_ms = store_unix_ms.saturating_sub(now_ms);
        let previous_ms = self.latest_offset_ms.swap(offset_ms, Ordering::Relaxed);
        self.previous_offset_ms.store(previous_ms, Ordering::Relaxed);
    }

    /// The wall-clock reading to record in new entries, or `None` if the log is not being stored.
    pub(in crate::replica) fn time_of_day(&self, unix_ms: i64, now_ms: i64) -> Option<Reading> {
        // A delayed report makes the object store's clock seem behind, so the larger of the last
        // two offsets is used.
        let previous_ms = self.previous_offset_ms.load(Ordering::Relaxed);
        let latest_ms = self.latest_offset_ms.load(Ordering::Relaxed);
        let store_ms = (latest_ms != 0).then(|| previous_ms.max(latest_ms).saturating_add(now_ms));
        self.is_enabled(now_ms).then(|| Reading::of(unix_ms, store_ms))
    }

    /// Records whether the sidecar has uploaded everything. Returns whether a stopping core is
    /// waiting for the upload.
    pub fn report_presence(&self, is_done: bool, now_ms: i64) -> bool {
        let until_ms = if is_done { 0 } else { now_ms + PRESENT_MS };
        self.present_until_ms.store(until_ms, Ordering::Relaxed);
        self.is_waiting.load(Ordering::Relaxed)
    }

    /// Records that core is stopping, and returns whether a sidecar may still upload entries. The
    /// caller polls this until it returns `false`.
    pub fn awaits_sidecar(&self, now_ms: i64) -> bool {
        self.is_waiting.store(true, Ordering::Relaxed);
        now_ms < self.present_until_ms.load(Ordering::Relaxed)
    }

    /// Keeps all entries until the sidecar's first report, but at most for [`SILENCE_MS_MAX`]. Call
    /// this at the start if the log was being stored before.
    pub(in crate::replica) fn resume(&self) {
        // The monotonic clock begins at 0 with the process, so the duration is also a time.
        self.keep_until_ms.fetch_max(SILENCE_MS_MAX, Ordering::Relaxed);
    }

    pub fn is_enabled(&self, now_ms: i64) -> bool {
        now_ms < self.keep_until_ms.load(Ordering::Relaxed)
    }

    /// Records that a new backup's checkpoint includes at least the entry `index`.
    pub fn set_checkpoint(&self, index: u64) {
        self.checkpoint_index.store(index, Ordering::Relaxed);
    }

    pub fn begin_backup(&self) {
        self.backups.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the end of a backup. `took_ms` is 0 if the backup has failed, because no entries
    /// need to be uploaded after it.
    pub fn end_backup(&self, took_ms: i64, now_ms: i64) {
        let until_ms = now_ms + CATCH_UP_FACTOR * took_ms;
        self.catch_up_until_ms.fetch_max(until_ms, Ordering::Relaxed);
        self.backups.fetch_sub(1, Ordering::Release);
    }

    /// Whether the entries after the newest checkpoint stay even if the log exceeds its limit. The
    /// sidecar can store them only after the backup. If clients wrote more than the limit during
    /// each upload, every backup would be followed by a gap, and so by another backup.
    pub(in crate::replica) fn follows_backup(&self, now_ms: i64) -> bool {
        self.backups.load(Ordering::Acquire) > 0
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

    /// Whether the last truncation kept entries only for backups. If so, the truncation has to be
    /// repeated later.
    pub fn is_holding(&self) -> bool {
        self.is_holding.load(Ordering::Relaxed)
    }

    pub(in crate::replica) fn set_holding(&self, is_holding: bool) {
        self.is_holding.store(is_holding, Ordering::Relaxed);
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
        assert!(log.follows_backup(1000), "the other one is under way");
        log.end_backup(1000, 1000);
        assert!(log.follows_backup(4999) && !log.follows_backup(5000));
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
        log.report_clock(1_000_000, 0);
        log.report_clock(1_000_250, 9000);
        let skew_ms = |unix_ms| log.time_of_day(unix_ms, 9000).unwrap().skew_ms;
        assert_eq!([1_009_000, 709_000].map(skew_ms), [0, 300_000]);
    }
}
