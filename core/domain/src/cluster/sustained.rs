//! Smooths a measurement by finding the level that it has sustained during the last minute.
//!
//! The minute is divided into six periods, and the samples of each period are averaged. A level is
//! sustained if the means of four periods have reached it, including one of the last two periods. A
//! level therefore counts only 30 s after it began, survives a short gap, and stops counting within
//! 20 s after it ended.

use std::collections::VecDeque;

const PERIOD_MS: i64 = 10_000;
const PERIODS: usize = 6;
const PERIODS_REQUIRED: usize = 4;
const PERIODS_RECENT: usize = 2;
/// The time for which samples count.
const WINDOW_MS: i64 = PERIOD_MS * PERIODS as i64;

#[derive(Debug, Clone, Copy)]
struct Sample {
    at_ms: i64,
    sum: u64,
    count: u64,
}

/// The samples of the last minute. The caller adds about one a second.
#[derive(Debug, Default)]
pub struct Sustained(VecDeque<Sample>);

impl Sustained {
    /// Adds `count` measurements whose values add up to `sum`.
    pub fn add(&mut self, now_ms: i64, sum: u64, count: u64) {
        self.0.retain(|sample| now_ms - sample.at_ms < WINDOW_MS);
        self.0.push_back(Sample { at_ms: now_ms, sum, count });
    }

    /// Like [`Self::level`], but returns `None` until the samples span enough periods for a level
    /// to count.
    pub fn known_level(&self, now_ms: i64) -> Option<u64> {
        let span_ms = now_ms - self.0.front()?.at_ms;
        (span_ms >= PERIOD_MS * PERIODS_REQUIRED as i64).then(|| self.level(now_ms))
    }

    /// The highest level that is sustained at `now_ms`. A period without measurements has the mean
    /// 0.
    pub fn level(&self, now_ms: i64) -> u64 {
        // Period 0 is the most recent.
        let mean = |period: usize| {
            let is_within = |sample: &&Sample| (now_ms - sample.at_ms) / PERIOD_MS == period as i64;
            let samples = self.0.iter().filter(is_within);
            let sum: u64 = samples.clone().map(|sample| sample.sum).sum();
            sum.checked_div(samples.map(|sample| sample.count).sum()).unwrap_or(0)
        };
        let mut means: [u64; PERIODS] = std::array::from_fn(mean);
        let recent = means.iter().take(PERIODS_RECENT).copied().max().unwrap_or(0);
        means.sort_unstable();
        // The result is the fourth-highest mean, but no more than the higher of the two recent
        // means.
        means.iter().rev().take(PERIODS_REQUIRED).copied().fold(recent, u64::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which 100 is sustained, if the value is 100 while `is_high`, and else 1.
    fn high_seconds(is_high: impl Fn(i64) -> bool) -> Vec<i64> {
        let mut sustained = Sustained::default();
        let is_sustained = |second: &i64| {
            sustained.add(1000 * second, if is_high(*second) { 100 } else { 1 }, 1);
            assert!(sustained.0.len() <= 60);
            sustained.level(1000 * second) == 100
        };
        (0..300).filter(is_sustained).collect()
    }

    #[test]
    fn a_level_counts_after_30_seconds_and_ends_within_20() {
        assert_eq!(high_seconds(|second| second < 100), Vec::from_iter(30..110));
        assert_eq!(high_seconds(|second| (100..200).contains(&second)), Vec::from_iter(139..210));
    }

    #[test]
    fn a_burst_does_not_count_and_a_gap_does_not_interrupt() {
        assert_eq!(high_seconds(|second| (100..130).contains(&second)), []);
        let mut sustained = Sustained::default();
        for second in (0..200).filter(|second| !(100..115).contains(second)) {
            sustained.add(1000 * second, 500, 5);
            assert_eq!(sustained.level(1000 * second), if second < 30 { 0 } else { 100 });
        }
        assert_eq!(sustained.level(220_000), 0, "nothing is measured any more");
    }
}
