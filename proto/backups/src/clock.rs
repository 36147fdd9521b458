//! The two clocks that timestamp backups and writes: this host's clock and the object store's.
//!
//! If the clocks disagree, either of them may be wrong. A timestamp ([`Reading`]) therefore
//! contains both times, and each decision uses the time that errs on the safe side. Clocks are
//! never used to order backups or writes; raft indexes are.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::moment::now_ms;

/// Two clocks agree if they differ by no more than this. The object store's time comes from the
/// HTTP header `Date`, which has whole seconds only.
pub const CLOCK_TOLERANCE_MS: i64 = 2000;
/// If a timestamp is earlier than its predecessor by more than this, a clock was set back. A
/// smaller difference is normal, because the clocks of two members may differ by twice the
/// tolerance.
pub const STEP_BACK_MS: i64 = 2 * CLOCK_TOLERANCE_MS;
/// A response is used as a sample of the object store's clock only if its request took at most this
/// long. Otherwise it is too uncertain when the response was dated.
const SAMPLE_WITHIN: Duration = Duration::from_secs(1);
/// The object store's clock has jumped if a sample differs from the estimate by more than this.
const STEP_MIN_MS: u64 = 60_000;

/// Whether a clock was set back, given that it showed `first_ms` and afterwards `second_ms`.
pub(crate) fn is_step_back(first_ms: i64, second_ms: i64) -> bool {
    first_ms.saturating_sub(second_ms) > STEP_BACK_MS
}

/// The clocks of a host. Simulation tests provide their own implementation.
pub trait HostClock: Send + Sync {
    fn monotonic(&self) -> Instant;
    fn unix_ms(&self) -> i64;
    fn sleep(&self, time: Duration);
}

struct SystemClock;

impl HostClock for SystemClock {
    fn monotonic(&self) -> Instant {
        Instant::now()
    }

    fn unix_ms(&self) -> i64 {
        now_ms()
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }
}

/// One moment, as two clocks show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    pub unix_ms: i64,
    /// How far the other clock is ahead of `unix_ms`; 0 if the clocks agree, or if the other time
    /// is unknown.
    pub skew_ms: i64,
}

impl Reading {
    pub fn of(unix_ms: i64, other_ms: Option<i64>) -> Self {
        let skew_ms = other_ms.map_or(0, |other_ms| other_ms.saturating_sub(unix_ms));
        let agrees = (-CLOCK_TOLERANCE_MS..=CLOCK_TOLERANCE_MS).contains(&skew_ms);
        Self { unix_ms, skew_ms: if agrees { 0 } else { skew_ms } }
    }

    /// The time by the other clock.
    pub fn other_ms(self) -> i64 {
        self.unix_ms.saturating_add(self.skew_ms)
    }

    /// A lower bound for the true time, provided that one of the clocks is right.
    pub fn earliest_ms(self) -> i64 {
        self.unix_ms.min(self.other_ms()).saturating_sub(self.margin_ms())
    }

    /// An upper bound for the true time, provided that one of the clocks is right.
    pub fn latest_ms(self) -> i64 {
        self.unix_ms.max(self.other_ms()).saturating_add(self.margin_ms())
    }

    fn margin_ms(self) -> i64 {
        if self.skew_ms == 0 { 0 } else { CLOCK_TOLERANCE_MS }
    }
}

/// This host's clocks, and an estimate of the object store's.
pub struct Clocks {
    host: Box<dyn HostClock>,
    store_estimate: Mutex<Estimate>,
}

#[derive(Default)]
struct Estimate {
    /// When the last sample was taken, and the object store's time then.
    sample: Option<(Instant, i64)>,
    /// When the object store's clock was last found to have jumped.
    stepped: Option<Instant>,
}

impl Estimate {
    fn at(&self, now: Instant) -> Option<i64> {
        let (at, unix_ms) = self.sample?;
        Some(unix_ms.saturating_add(milliseconds(now.saturating_duration_since(at))))
    }
}

pub(super) fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

impl Default for Clocks {
    fn default() -> Self {
        Self::new(SystemClock)
    }
}

impl std::fmt::Debug for Clocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.now().fmt(f)
    }
}

impl Clocks {
    pub fn new(host: impl HostClock + 'static) -> Self {
        Self { host: Box::new(host), store_estimate: Mutex::default() }
    }

    pub fn monotonic(&self) -> Instant {
        self.host.monotonic()
    }

    pub fn elapsed(&self, since: Instant) -> Duration {
        self.monotonic().saturating_duration_since(since)
    }

    pub fn sleep(&self, time: Duration) {
        self.host.sleep(time);
    }

    /// The current time by this host's clock, with the object store's clock as the other clock.
    pub fn now(&self) -> Reading {
        Reading::of(self.host.unix_ms(), self.store_ms())
    }

    /// The estimated time of the object store; `None` before the first sample.
    pub fn store_ms(&self) -> Option<i64> {
        self.estimate().at(self.monotonic())
    }

    /// Updates the estimate from a response that has just arrived. Its request was sent at `sent`,
    /// and `unix_ms` is the object store's time in the response. Fractions of a second are ignored.
    pub fn note_store(&self, sent: Instant, unix_ms: i64) {
        let now = self.monotonic();
        let took = self.elapsed(sent);
        if took > SAMPLE_WITHIN {
            return;
        }

        // On average, the response was dated in the middle of that second and of the round trip.
        let second_ms = unix_ms - unix_ms.rem_euclid(1000);
        let sample_ms = second_ms + 500 + milliseconds(took / 2);
        let mut estimate = self.estimate();
        if estimate.at(now).is_some_and(|expected| expected.abs_diff(sample_ms) > STEP_MIN_MS) {
            estimate.stepped = Some(now);
        }
        estimate.sample = Some((now, sample_ms));
    }

    /// Whether the object store's clock has jumped within the last `time`. The skew does not always
    /// reveal this: if the object store is a local directory, its clock is the host's, so the two
    /// clocks agree even if they are wrong.
    pub(super) fn has_stepped_within(&self, time: Duration) -> bool {
        self.estimate().stepped.is_some_and(|at| self.elapsed(at) < time)
    }

    fn estimate(&self) -> MutexGuard<'_, Estimate> {
        self.store_estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_contains_the_time_of_both_clocks() {
        let bounds = |it: Reading| (it.earliest_ms(), it.latest_ms());
        assert_eq!(bounds(Reading::of(50_000, None)), (50_000, 50_000));
        assert_eq!(bounds(Reading::of(50_000, Some(51_500))), (50_000, 50_000));
        assert_eq!(bounds(Reading::of(50_000, Some(10_000))), (8000, 52_000));
        assert_eq!(bounds(Reading::of(50_000, Some(90_000))), (48_000, 92_000));
    }

    #[test]
    fn a_step_of_the_object_stores_clock_is_noticed() {
        let clocks = Clocks::default();
        let hour = Duration::from_secs(3600);
        clocks.note_store(clocks.monotonic(), now_ms());
        assert!(!clocks.has_stepped_within(hour));
        clocks.note_store(clocks.monotonic(), now_ms() + 300_000);
        assert!(clocks.has_stepped_within(hour) && clocks.now().skew_ms > 290_000);
    }
}
