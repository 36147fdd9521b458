//! Measures how far a member of a standby is behind the cluster that it copies (the source). Times
//! are in milliseconds of the member's own clock.

use std::collections::VecDeque;

/// If the source has not responded for longer than this, the silence counts as lag.
const SILENCE_MS: i64 = 3000;
/// Above this number, every second sample is dropped.
const SAMPLES_MAX: usize = 1024;

#[derive(Debug, Clone, Default)]
pub struct Lag {
    /// Pairs of (time, revision) for when the source first reported a revision, oldest first.
    samples: VecDeque<(i64, i64)>,
    responded_at: i64,
    source_revision: Option<i64>,
}

impl Lag {
    /// For a member that begins to follow now.
    pub fn since(now_ms: i64) -> Self {
        Self { responded_at: now_ms, ..Self::default() }
    }

    /// Records that the source has reported `source_revision`, while this member is at the revision
    /// `applied`.
    pub fn note(&mut self, now_ms: i64, source_revision: i64, applied: i64) {
        self.samples.retain(|(_, revision)| *revision > applied);
        if self.samples.back().map_or(applied, |(_, revision)| *revision) < source_revision {
            self.samples.push_back((now_ms, source_revision));
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        self.responded_at = now_ms;
        self.source_revision = Some(source_revision);
    }

    /// The source's revision at its last response.
    pub const fn source_revision(&self) -> Option<i64> {
        self.source_revision
    }

    /// The lag in milliseconds: the age of the oldest reported revision that is not applied. If all
    /// are applied but the source is silent, it is the time since the last response.
    pub fn ms(&self, now_ms: i64, applied: i64) -> i64 {
        match self.samples.iter().find(|(_, revision)| *revision > applied) {
            Some((at, _)) => now_ms - at,
            None if now_ms - self.responded_at > SILENCE_MS => now_ms - self.responded_at,
            None => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_missing_revision() {
        let mut lag = Lag::default();
        for (now_ms, revision) in [(1000, 10), (2000, 10), (3000, 20)] {
            lag.note(now_ms, revision, 5);
        }
        assert_eq!([5, 10, 20].map(|applied| lag.ms(3500, applied)), [2500, 500, 0]);
    }

    #[test]
    fn the_lag_grows_while_the_source_is_silent() {
        let mut lag = Lag::default();
        lag.note(1000, 10, 10);
        assert_eq!([2000, 61_000].map(|now_ms| lag.ms(now_ms, 10)), [0, 60_000]);
    }

    #[test]
    fn a_long_lag_keeps_its_beginning_in_bounded_memory() {
        let mut lag = Lag::default();
        (1..10_000).for_each(|second| lag.note(1000 * second, 10 + second, 10));
        assert!(lag.samples.len() <= SAMPLES_MAX);
        assert_eq!(lag.ms(10_000_000, 10), 9_999_000);
    }
}
