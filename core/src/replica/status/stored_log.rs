//! Which log entries are kept for backups: those that the object store does not have yet.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

/// Without a call of the sidecar for this time, core keeps no entries for it any more.
const SILENCE_MS_MAX: i64 = 3_600_000;

/// A part of `MemberStatus`. The sidecar of every member reports, because any may upload next.
#[derive(Debug, Default)]
pub struct StoredLog {
    /// Entries are kept until this time. 0: the sidecar has not called yet.
    until_ms: AtomicI64,
    stored_index: AtomicU64,
    /// The newest checkpoint for a backup has the entries up to here.
    checkpoint_index: AtomicU64,
    is_holding: AtomicBool,
}

impl StoredLog {
    /// The sidecar reports the newest stored entry.
    pub fn report(&self, stored_index: u64, now_ms: i64) {
        self.stored_index.store(stored_index, Ordering::Relaxed);
        self.until_ms.store(now_ms + SILENCE_MS_MAX, Ordering::Relaxed);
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

    /// The indexes up to which the log may be truncated, the better one first: without a gap in the
    /// stored log, and without a gap after the newest backup. The last stored entry stays, too: the
    /// sidecar compares it with the object store's.
    pub(in crate::replica) fn not_needed(&self) -> [u64; 2] {
        let [stored, checkpoint] =
            [&self.stored_index, &self.checkpoint_index].map(|it| it.load(Ordering::Relaxed));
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
    fn entries_are_kept_until_an_hour_after_the_last_report() {
        let log = StoredLog::default();
        assert!(!log.is_enabled(0));
        log.report(7, 1000);
        assert!(log.is_enabled(SILENCE_MS_MAX) && !log.is_enabled(SILENCE_MS_MAX + 1000));
        log.set_checkpoint(20);
        assert_eq!(log.not_needed(), [6, 19]);
    }
}
