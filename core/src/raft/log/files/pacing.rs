//! Decides when a sync of the log may start while others are under way.
//!
//! A disk in a network takes milliseconds for a sync, and can do several at once. With one at a
//! time, a write would first wait for the sync before its own. On a fast disk that wait is short,
//! and more syncs would only cost CPU time and written pages.

use std::time::Duration;

use crate::raft::log::interface::SYNCS_MAX;

/// Syncs overlap on a disk that needs at least this time for one, in microseconds.
const SLOW_US: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The time of a sync, near the lowest of late: a busy CPU makes some look slow. 0: not known.
    usual_us: u64,
    /// When the newest sync started, on the monotonic clock.
    started_at_us: i64,
}

impl Pacing {
    pub(super) fn started(&mut self, now_us: i64) {
        self.started_at_us = now_us;
    }

    pub(super) fn ended(&mut self, took_us: u64) {
        let highest = if self.usual_us == 0 { took_us } else { self.usual_us * 9 / 8 + 1 };
        self.usual_us = took_us.min(highest);
    }

    pub(super) fn is_slow(&self) -> bool {
        self.usual_us >= SLOW_US
    }

    /// The time until another sync may start. `None`: not before one has ended. Syncs are spread
    /// evenly: otherwise a few small groups would take all places, and the rest would wait.
    pub(super) fn delay(&self, under_way: usize, now_us: i64) -> Option<Duration> {
        if under_way == 0 {
            return Some(Duration::ZERO);
        }
        let passed_us = (now_us - self.started_at_us).max(0).cast_unsigned();
        let left_us = (self.usual_us / SYNCS_MAX as u64).saturating_sub(passed_us);
        (self.is_slow() && under_way < SYNCS_MAX).then(|| Duration::from_micros(left_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(syncs_us: &[u64]) -> Pacing {
        let mut pacing = Pacing::default();
        syncs_us.iter().for_each(|took_us| pacing.ended(*took_us));
        pacing.started(10_000);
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
