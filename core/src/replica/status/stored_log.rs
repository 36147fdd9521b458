//! Which log entries are kept for backups: those that the object store does not have yet.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use metastore_backups::Reading;

/// Without a call of the sidecar for this time, core keeps no entries for it any more.
const SILENCE_MS_MAX: i64 = 3_600_000;
/// After a backup, the sidecar gets this many times as long to store what was written meanwhile.
const CATCH_UP_FACTOR: i64 = 4;
/// A sidecar that runs calls more often than this.
const PRESENT_MS: i64 = 1500;

/// A part of `MemberStatus`. The sidecar of every member reports, because any may upload next.
#[derive(Debug, Default)]
pub struct StoredLog {
    /// Entries are kept until this time. 0: the sidecar has not called yet.
    until_ms: AtomicI64,
    stored_index: AtomicU64,
    /// The newest checkpoint for a backup has the entries up to here.
    checkpoint_index: AtomicU64,
    /// The backups that are under way, and until when the log after an ended one may be stored.
    backups: AtomicU64,
    catch_up_until_ms: AtomicI64,
    is_holding: AtomicBool,
    /// The object store's clock less the monotonic one, by the last two reports. 0: not known.
    store_offsets_ms: [AtomicI64; 2],
    /// A stop waits for the sidecar until this time.
    present_until_ms: AtomicI64,
    is_waiting: AtomicBool,
}

impl StoredLog {
    /// The sidecar reports the newest stored entry.
    pub fn report(&self, stored_index: u64, now_ms: i64) {
        self.stored_index.store(stored_index, Ordering::Relaxed);
        self.until_ms.store(now_ms + SILENCE_MS_MAX, Ordering::Relaxed);
    }

    /// The sidecar reports the object store's clock.
    pub fn report_clock(&self, store_unix_ms: i64, now_ms: i64) {
        let [before, last] = &self.store_offsets_ms;
        let offset_ms = store_unix_ms.saturating_sub(now_ms);
        before.store(last.swap(offset_ms, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// What entries get as their time, if the log is stored.
    pub(in crate::replica) fn time_of_day(&self, unix_ms: i64, now_ms: i64) -> Option<Reading> {
        // A report that was delayed makes the object store's clock seem behind.
        let [before, last] = self.store_offsets_ms.each_ref().map(|it| it.load(Ordering::Relaxed));
        let store_ms = (last != 0).then(|| before.max(last).saturating_add(now_ms));
        self.is_enabled(now_ms).then(|| Reading::of(unix_ms, store_ms))
    }

    /// The sidecar reports whether it has more to store. Returns whether a stop waits for that.
    pub fn report_presence(&self, is_done: bool, now_ms: i64) -> bool {
        let until_ms = if is_done { 0 } else { now_ms + PRESENT_MS };
        self.present_until_ms.store(until_ms, Ordering::Relaxed);
        self.is_waiting.load(Ordering::Relaxed)
    }

    /// To be called by a stop, until it returns `false`: whether a sidecar may yet store entries.
    pub fn awaits_sidecar(&self, now_ms: i64) -> bool {
        self.is_waiting.store(true, Ordering::Relaxed);
        now_ms < self.present_until_ms.load(Ordering::Relaxed)
    }

    /// The log was stored before this start. All entries are kept until the sidecar reports.
    pub(in crate::replica) fn resume(&self) {
        self.until_ms.fetch_max(SILENCE_MS_MAX, Ordering::Relaxed);
    }

    pub fn is_enabled(&self, now_ms: i64) -> bool {
        now_ms < self.until_ms.load(Ordering::Relaxed)
    }

    /// A backup begins whose checkpoint has at least the entry `index`.
    pub fn set_checkpoint(&self, index: u64) {
        self.checkpoint_index.store(index, Ordering::Relaxed);
    }

    pub fn begin_backup(&self) {
        self.backups.fetch_add(1, Ordering::Relaxed);
    }

    /// `took_ms` is 0 for a backup that has failed: it leaves no log to be stored.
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

    /// The indexes up to which the log may be truncated, the better one first: without a gap in the
    /// stored log, and without a gap after the newest backup. The last stored entry stays, too: the
    /// sidecar compares it with the object store's.
    pub(in crate::replica) fn not_needed(&self) -> [u64; 2] {
        let stored = self.stored_index.load(Ordering::Relaxed);
        let checkpoint = self.checkpoint_index.load(Ordering::Relaxed);
        [stored, stored.max(checkpoint)].map(|index| index.saturating_sub(1))
    }

    /// Whether the last truncation has left entries only for backups. Then it has to be repeated.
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
        assert_eq!(log.not_needed(), [6, 19]);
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
