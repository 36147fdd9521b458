//! Measures how long the syncs of the raft log take, and spaces out overlapping ones.

use std::time::Duration;

use crate::raft::log::interface::SYNCS_MAX;

/// A disk counts as slow if a sync usually takes at least this long. Syncs overlap only on a slow
/// disk.
const SLOW_US: u64 = 1000;

/// Decides when a sync of the log may start while others are under way.
///
/// A network disk takes milliseconds for a sync, but can perform several at once. Without overlap,
/// a write would first have to wait for the previous sync. On a fast disk that wait is short, and
/// additional syncs would only cost CPU time and page writes.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The usual duration of a sync, or 0 before the first one. It is close to the lowest recent
    /// duration, because a busy CPU makes some syncs look slow.
    usual_us: u64,
    /// When the newest sync started, on the monotonic clock.
    started_at_us: i64,
}

impl Pacing {
    pub(super) fn record_start(&mut self, now_us: i64) {
        self.started_at_us = now_us;
    }

    /// Updates the usual duration. It falls at once, but rises by only about an eighth per sync.
    pub(super) fn record_duration(&mut self, took_us: u64) {
        // The added 1 lets a duration below 8 microseconds rise too.
        let highest = if self.usual_us == 0 { took_us } else { self.usual_us * 9 / 8 + 1 };
        self.usual_us = took_us.min(highest);
    }

    pub(super) fn is_slow(&self) -> bool {
        self.usual_us >= SLOW_US
    }

    /// The time since the newest sync started.
    pub(super) fn since_start_us(&self, now_us: i64) -> u64 {
        (now_us - self.started_at_us).max(0).cast_unsigned()
    }

    /// Returns the time until another sync may start, or `None` if a running sync must end first.
    /// The starts are spread evenly over the usual duration. Otherwise a few small batches would
    /// occupy all threads, and later writes would have to wait.
    pub(super) fn delay(&self, under_way: usize, now_us: i64) -> Option<Duration> {
        if under_way == 0 {
            return Some(Duration::ZERO);
        }
        if !self.is_slow() || under_way >= SYNCS_MAX {
            return None;
        }
        let interval_us = self.usual_us / SYNCS_MAX as u64;
        Some(Duration::from_micros(interval_us.saturating_sub(self.since_start_us(now_us))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(syncs_us: &[u64]) -> Pacing {
        let mut pacing = Pacing::default();
        syncs_us.iter().for_each(|took_us| pacing.record_duration(*took_us));
        pacing.record_start(10_000);
        pacing
    }

    #[test]
    fn syncs_overlap_evenly_on_a_slow_disk() {
        let delay = |under_way, now_us| after(&[2000]).delay(under_way, now_us);
        assert_eq!(delay(0, 10_000), Some(Duration::ZERO));
        assert_eq!(delay(1, 10_100), Some(Duration::from_micros(400)));
        assert_eq!(delay(SYNCS_MAX - 1, 10_600), Some(Duration::ZERO));
        assert_eq!(delay(SYNCS_MAX, 20_000), None);
    }

    #[test]
    fn a_few_slow_syncs_do_not_make_a_disk_slow() {
        assert_eq!(after(&[300, 9000, 9000, 9000]).delay(1, 20_000), None);
        assert!(after(&[&[300][..], &[2000; 20]].concat()).is_slow());
        assert!(!after(&[2000, 300]).is_slow());
    }
}
