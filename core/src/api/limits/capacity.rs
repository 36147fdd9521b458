//! How many permits there are, and how many of them large writes may hold. These are pure rules;
//! `permits.rs` applies them.

use std::time::Duration;

/// The usual number of permits is enough for a commit latency of up to 3 ms.
const LATENCY_PER_SCALE: Duration = Duration::from_millis(3);
/// The permits that each lane gets, whatever the other lane holds: about 100 kB.
pub(super) const LANE_MIN: usize = 16;
/// Small writes are late if they take more than twice their usual time, plus this.
const SLACK_US: u64 = 5_000;

/// The multiple of the usual permits that keeps the rate of writes although other members are up to
/// `round_trip` away. The memory allows a multiple of `most`.
pub(super) fn scale(round_trip: Duration, is_leader: bool, most: usize) -> usize {
    // A follower first sends the write to the leader.
    let latency = if is_leader { round_trip } else { 2 * round_trip };
    let wanted = latency.as_micros() / LATENCY_PER_SCALE.as_micros();
    usize::try_from(wanted).unwrap_or(most).min(most).max(1)
}

/// The permits that large writes may hold together. All writes share the log, the apply and the
/// workers, so a small write waits for the large ones that are in flight. The window therefore
/// shrinks while small writes are late, and the large ones wait outside.
#[derive(Debug)]
pub(super) struct Window {
    permits: usize,
    /// The latency of small writes that large writes have not caused.
    usual_us: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self { permits: usize::MAX, usual_us: u64::MAX }
    }
}

impl Window {
    /// Adapts the window to the mean latency of small writes in the last interval, if there were
    /// any, and returns it. One client may hold `client_max` permits.
    pub(super) fn adapt(&mut self, mean_us: Option<u64>, client_max: usize) -> usize {
        let Some(mean_us) = mean_us else {
            self.permits = self.permits.saturating_mul(2);
            return self.permits;
        };
        self.usual_us = self.usual_us.min(mean_us);
        if self.permits == LANE_MIN {
            // The delay has another cause, such as a distant leader.
            self.usual_us += (mean_us - self.usual_us) / 8;
        }
        self.permits = if mean_us > 2 * self.usual_us + SLACK_US {
            (self.permits.min(client_max) / 2).max(LANE_MIN)
        } else {
            self.permits.saturating_add(self.permits / 4)
        };
        self.permits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_follow_the_round_trip_as_far_as_the_memory_allows() {
        let at = |ms, is_leader, most| scale(Duration::from_millis(ms), is_leader, most);
        assert_eq!([0, 2, 12, 48].map(|ms| at(ms, true, 8)), [1, 1, 4, 8]);
        assert_eq!(at(6, false, 8), 4, "a follower");
        assert_eq!(at(48, false, 1), 1, "a small pod");
    }

    /// The windows of the last 50 of 200 intervals, if the latency is this function of the permits
    /// that large writes hold. Small writes took 1 ms before.
    fn windows(latency_us: impl Fn(u64) -> Option<u64>) -> Vec<usize> {
        let mut window = Window::default();
        let mut held = window.adapt(Some(1_000), 1_000).min(1_000);
        let all = (0..200).map(|_| {
            held = window.adapt(latency_us(held as u64), 1_000).min(1_000);
            held
        });
        all.skip(150).collect()
    }

    #[test]
    fn large_writes_get_what_keeps_small_writes_in_time() {
        // A disk of 67 MB/s.
        let windows = windows(|held| Some(1_000 + 100 * held));
        assert!(windows.iter().all(|held| (30..=100).contains(held)), "{windows:?}");
    }

    #[test]
    fn large_writes_are_not_limited_if_they_delay_no_small_write() {
        assert_eq!(windows(|_| None), [1_000; 50], "a bulk load");
        assert_eq!(windows(|held| Some(1_000 + held)), [1_000; 50], "a fast disk");
        assert_eq!(windows(|_| Some(96_000)), [1_000; 50], "the leader has moved far away");
    }
}
