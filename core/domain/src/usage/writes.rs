//! Estimates the writes per second of keys and prefixes from a uniform sample of the last minute.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::names::shortened;

/// Each period of this length has its own reservoir sample, so that old writes can be dropped.
const PERIOD_MS: i64 = 10_000;
/// The periods that are kept before the present one.
const PAST_PERIODS: i64 = 6;
/// The number of keys in a reservoir. Up to 100 writes per second, every write is in the sample.
const CAPACITY: usize = 1024;
/// The shortest time by which a count is divided, so that a new sample gives no huge rates.
const WINDOW_MS_MIN: i64 = 1000;
/// A sample may have missed a rare key, so the variance is computed as if each reservoir contained
/// this many more hits.
const EXTRA_HITS: f64 = 2.0;
/// The number of standard deviations in [`Rate::error`].
const ERROR_DEVIATIONS: f64 = 3.0;

/// An estimate of writes per second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rate {
    pub per_second: f64,
    /// Three standard deviations; 0 if the sample is complete.
    pub error: f64,
}

#[derive(Debug, Clone, Default)]
pub struct WriteSample {
    /// When the sample began.
    since_ms: i64,
    /// One reservoir for each period in which something was written, oldest first.
    reservoirs: VecDeque<Reservoir>,
}

#[derive(Debug, Clone)]
struct Reservoir {
    period: i64,
    /// The number of all writes in the period, of which `keys` is a sample.
    writes: u64,
    keys: Vec<Arc<[u8]>>,
}

impl WriteSample {
    pub fn starting_at(now_ms: i64) -> Self {
        Self { since_ms: now_ms, reservoirs: VecDeque::new() }
    }

    /// Counts a put or a delete of `key`. `random` is uniformly distributed.
    pub fn add(&mut self, key: &[u8], now_ms: i64, random: u64) {
        let period = now_ms / PERIOD_MS;
        if self.reservoirs.back().is_none_or(|it| it.period != period) {
            self.reservoirs.retain(|it| it.period >= period - PAST_PERIODS);
            self.reservoirs.push_back(Reservoir { period, writes: 0, keys: Vec::new() });
        }
        let Some(Reservoir { writes, keys, .. }) = self.reservoirs.back_mut() else { return };
        *writes += 1;
        if keys.len() < CAPACITY {
            keys.push(shortened(key).into());
            return;
        }
        // Reservoir sampling: the index lies within the full reservoir with the probability
        // `CAPACITY / writes`, and the key then replaces the one at that index.
        let Ok(index) = usize::try_from(random % *writes) else { return };
        if let Some(slot) = keys.get_mut(index) {
            *slot = shortened(key).into();
        }
    }

    /// The time that the rates cover: 60 to 70 seconds, or less after a start.
    pub fn window_ms(&self, now_ms: i64) -> i64 {
        let oldest_period_ms = (now_ms / PERIOD_MS - PAST_PERIODS) * PERIOD_MS;
        (now_ms - self.since_ms.max(oldest_period_ms)).max(WINDOW_MS_MIN)
    }

    fn reservoirs_in_window(&self, now_ms: i64) -> impl Iterator<Item = &Reservoir> {
        self.reservoirs.iter().filter(move |it| it.period >= now_ms / PERIOD_MS - PAST_PERIODS)
    }

    /// The rate of the [`shortened`] keys that pass `test`.
    pub fn rate(&self, now_ms: i64, test: impl Fn(&[u8]) -> bool) -> Rate {
        let mut writes = 0.0;
        let mut variance = 0.0;
        for reservoir in self.reservoirs_in_window(now_ms) {
            let hits = reservoir.keys.iter().filter(|key| test(key)).count() as f64;
            let weight = reservoir.weight();
            writes += hits * weight;
            // Each write is sampled with the probability `1 / weight`, and then counts `weight`
            // times. Each hit therefore adds `weight * (weight - 1)` to the estimated variance.
            variance += (hits + EXTRA_HITS) * weight * (weight - 1.0);
        }
        let seconds = self.window_ms(now_ms) as f64 / 1000.0;
        Rate { per_second: writes / seconds, error: ERROR_DEVIATIONS * variance.sqrt() / seconds }
    }

    /// The rate of all keys, which is exact.
    pub fn total(&self, now_ms: i64) -> Rate {
        Rate { error: 0.0, ..self.rate(now_ms, |_| true) }
    }

    /// The most frequently written keys that begin with `prefix`, at most `most` of them. A key is
    /// omitted unless its rate exceeds the error, because it may have been sampled by chance.
    pub fn hottest(&self, now_ms: i64, prefix: &[u8], most: usize) -> Vec<(&[u8], Rate)> {
        let mut writes = BTreeMap::<&[u8], f64>::new();
        for reservoir in self.reservoirs_in_window(now_ms) {
            for key in reservoir.keys.iter().filter(|key| key.starts_with(prefix)) {
                *writes.entry(key).or_default() += reservoir.weight();
            }
        }
        let mut keys: Vec<_> = writes.into_iter().collect();
        keys.sort_by_key(|(_, writes)| Reverse(*writes as u64));
        let rates =
            keys.into_iter().take(most).map(|(key, _)| (key, self.rate(now_ms, |it| it == key)));
        rates.filter(|(_, rate)| rate.per_second > rate.error).collect()
    }
}

impl Reservoir {
    /// The number of writes that each key stands for.
    fn weight(&self) -> f64 {
        self.writes as f64 / self.keys.len() as f64
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{DefaultHasher, Hash, Hasher};

    use super::*;

    /// Writes for `seconds` at `rate`: every fifth write to `hot`, and the others to distinct keys.
    fn sample(seconds: i64, rate: i64) -> WriteSample {
        let mut sample = WriteSample::starting_at(0);
        for number in 0..seconds * rate {
            let key = if number % 5 == 0 { "hot".to_owned() } else { format!("/cold/{number}") };
            let mut random = DefaultHasher::new();
            number.hash(&mut random);
            sample.add(key.as_bytes(), number * 1000 / rate, random.finish());
        }
        sample
    }

    #[test]
    fn a_low_rate_is_exact_and_ends_with_its_window() {
        let sample = sample(100, 50);
        assert_eq!(
            sample.hottest(100_000, b"", 1),
            [(&b"hot"[..], Rate { per_second: 10.0, error: 0.0 })]
        );
        assert_eq!(sample.total(130_000).per_second, 25.0);
        assert_eq!(
            (sample.total(160_000).per_second, sample.hottest(160_000, b"", 1)),
            (0.0, vec![])
        );
    }

    #[test]
    fn a_high_rate_is_within_its_error_in_bounded_memory() {
        let sample = sample(100, 5000);
        let kept: usize = sample.reservoirs.iter().map(|it| it.keys.len()).sum();
        assert_eq!(kept, 7 * CAPACITY);
        assert_eq!(sample.total(100_000), Rate { per_second: 5000.0, error: 0.0 });
        let cold = sample.rate(100_000, |key| key.starts_with(b"/cold/"));
        assert!((cold.per_second - 4000.0).abs() <= cold.error && cold.error < 200.0, "{cold:?}");
        let [(key, hot)] = sample.hottest(100_000, b"", 10)[..] else {
            panic!("a cold key is named")
        };
        assert!(key == b"hot" && (hot.per_second - 1000.0).abs() <= hot.error, "{hot:?}");
    }
}
