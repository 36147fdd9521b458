//! Predicts when the disk will be full, if it keeps filling at its recent rate.
//!
//! Free space often falls in steps, for example when a file is copied or an SST file is written.
//! One or two steps are not a trend, so the two intervals with the steepest falls are ignored,
//! together with their duration. That leaves the slope of a steady fall unchanged, and removes an
//! isolated step. The steepest rise is ignored too, so that one deleted file does not hide a disk
//! that is filling.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// No forecast is made from fewer intervals between samples.
const INTERVALS_MIN: usize = 5;
/// No forecast is made if the disk would last longer than this.
const HORIZON: Duration = Duration::from_secs(7 * 24 * 3600);

/// The number of samples in `Forecast::short_term`, and their least distance.
const SHORT_TERM_SAMPLES: usize = 15;
const SHORT_TERM_SPACING: Duration = Duration::from_millis(500);
/// The same for `Forecast::long_term`.
const LONG_TERM_SAMPLES: usize = 60;
const LONG_TERM_SPACING: Duration = Duration::from_secs(10);

/// Recent samples of free bytes.
#[derive(Clone, Debug)]
pub struct Forecast {
    /// Covers the last few seconds, to detect a sudden fall quickly.
    short_term: Ring,
    /// Covers the last ten minutes, to detect a slow or stepwise fall.
    long_term: Ring,
}

impl Default for Forecast {
    fn default() -> Self {
        Self {
            short_term: Ring::new(SHORT_TERM_SPACING, SHORT_TERM_SAMPLES),
            long_term: Ring::new(LONG_TERM_SPACING, LONG_TERM_SAMPLES),
        }
    }
}

impl Forecast {
    /// Adds the bytes that are free now.
    pub fn sample(&mut self, free: u64, now: Instant) {
        self.short_term.push(free, now);
        self.long_term.push(free, now);
    }

    /// How long until nothing is free, counted from the newest sample; `None` if the disk is not
    /// filling.
    pub fn full_in(&self) -> Option<Duration> {
        [&self.short_term, &self.long_term].into_iter().filter_map(Ring::full_in).min()
    }
}

/// The newest `length` samples, which are at least `spacing` apart.
#[derive(Clone, Debug)]
struct Ring {
    spacing: Duration,
    length: usize,
    samples: VecDeque<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    free: u64,
}

/// From one sample to the next.
#[derive(Clone, Copy, Debug)]
struct Interval {
    seconds: f64,
    /// Negative when more is free afterwards.
    consumed: f64,
}

impl Interval {
    fn slope(self) -> f64 {
        self.consumed / self.seconds
    }
}

impl Ring {
    fn new(spacing: Duration, length: usize) -> Self {
        Self { spacing, length, samples: VecDeque::with_capacity(length) }
    }

    fn push(&mut self, free: u64, now: Instant) {
        if self.samples.back().is_some_and(|newest| now - newest.at < self.spacing) {
            return;
        }
        if self.samples.len() == self.length {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { at: now, free });
    }

    fn full_in(&self) -> Option<Duration> {
        let free = self.samples.back()?.free;
        let slope = trend(&self.intervals())?;
        let seconds = to_f64(free) / slope;
        Duration::try_from_secs_f64(seconds).ok().filter(|left| *left <= HORIZON)
    }

    fn intervals(&self) -> Vec<Interval> {
        let pairs = self.samples.iter().zip(self.samples.iter().skip(1));
        let interval = |(before, after): (&Sample, &Sample)| Interval {
            seconds: (after.at - before.at).as_secs_f64(),
            consumed: to_f64(before.free) - to_f64(after.free),
        };
        pairs.map(interval).collect()
    }
}

/// The bytes consumed per second; `None` unless that is above 0.
fn trend(intervals: &[Interval]) -> Option<f64> {
    if intervals.len() < INTERVALS_MIN {
        return None;
    }
    let mut intervals = intervals.to_vec();
    intervals.sort_by(|a, b| a.slope().total_cmp(&b.slope()));
    let [lowest, middle @ .., _second, _steepest] = intervals.as_slice() else { return None };
    // The interval with the lowest slope is ignored only if free space really rose in it.
    let keeps_lowest = lowest.consumed >= 0.0;
    let kept = middle.iter().chain(keeps_lowest.then_some(lowest));
    let seconds: f64 = kept.clone().map(|interval| interval.seconds).sum();
    let consumed: f64 = kept.map(|interval| interval.consumed).sum();
    Some(consumed / seconds).filter(|slope| *slope > 0.0)
}

/// Exact up to 8 PiB.
#[expect(clippy::cast_precision_loss, reason = "an estimate needs no more")]
fn to_f64(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The forecast after samples of free bytes at a fixed interval.
    fn after(seconds: u64, free: impl IntoIterator<Item = u64>) -> Option<u64> {
        let mut forecast = Forecast::default();
        let start = Instant::now();
        for (step, free) in (0..).zip(free) {
            forecast.sample(free, start + Duration::from_secs(step * seconds));
        }
        forecast.full_in().map(|left| left.as_secs())
    }

    #[test]
    fn a_steady_fall_is_extrapolated_to_zero() {
        assert_eq!(after(5, (0..20).map(|step| 10_000 - 100 * step)), Some(8_100 / 20));
        assert_eq!(after(1, (0..8).map(|step| 10_000 - 100 * step)), Some(93));
    }

    #[test]
    fn no_trend_is_no_forecast() {
        for (why, free) in [
            ("nothing known", vec![]),
            ("too few samples", vec![900, 800, 700, 600, 500]),
            ("it stands still", vec![500; 100]),
            ("it empties", (0..100).map(|step| 500 + step).collect()),
            ("it breathes", (0..100).map(|step| 500 - 40 * (step % 2)).collect()),
        ] {
            assert_eq!(after(5, free), None, "{why}");
        }
    }

    #[test]
    fn a_single_step_is_no_trend() {
        for at in 1..60 {
            let free = (0..60).map(|step| if step < at { 1_000_000 } else { 1_000 });
            assert_eq!(after(5, free), None, "a step at sample {at}");
        }
    }

    #[test]
    fn two_steps_are_no_trend() {
        for (first, second) in [(1, 2), (1, 4), (3, 30), (40, 59)] {
            let steps = |step| u64::from(step >= first) + u64::from(step >= second);
            let free = (0..60).map(|step| 1_000_000 - 400_000 * steps(step));
            assert_eq!(after(5, free), None, "steps at samples {first} and {second}");
        }
    }

    #[test]
    fn a_deleted_file_does_not_hide_a_fall() {
        let free = (0..60).map(|step| if step < 30 { 50_000 } else { 90_000 } - 100 * step);
        let left = after(5, free).unwrap();
        assert!((4_100..4_300).contains(&left), "{left} s");
    }

    #[test]
    fn growth_in_steps_is_a_trend() {
        // A table of 64 each 80 s: 0.8 a second.
        let free = (0..120).map(|step| 100_000 - 64 * (step / 16));
        let left = after(5, free).unwrap();
        let expected = 100_000 * 10 / 8;
        assert!((expected * 3 / 4..expected * 3 / 2).contains(&left), "{left} s, not {expected}");
    }

    #[test]
    fn a_fall_that_begins_is_noticed_within_seconds() {
        let calm = std::iter::repeat_n(100_000, 600);
        let filling = (0..6).map(|step| 100_000 - 1_000 * step);
        assert!(after(1, calm.chain(filling)).unwrap() < 400);
    }

    #[test]
    fn a_far_future_is_unknown() {
        assert_eq!(after(5, (0..60).map(|step| u64::MAX / 2 - step)), None);
    }

    #[test]
    fn memory_is_bounded() {
        let mut forecast = Forecast::default();
        let start = Instant::now();
        for step in 0..10_000 {
            forecast.sample(1, start + Duration::from_secs(step));
        }
        assert_eq!((forecast.short_term.samples.len(), forecast.long_term.samples.len()), (15, 60));
    }
}
