//! Samples of the last hour for the charts, and the task that takes them and records the events.
//! The samples are in memory and take 24 kB.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use metastore_messages::admin::{ObserveResponse, Phase, RequestRate};
use tokio::select;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::events::Events;
use super::numbers::at_least_zero;
use crate::backup::state::BackupState;
use crate::disk::state::DiskState;
use crate::health::observation::Observation;
use crate::health::response::phase;
use crate::wall_clock::unix_ms;

/// The time between two samples.
pub const INTERVAL: Duration = Duration::from_secs(15);
/// The number of samples in an hour.
pub const SAMPLES: usize = 240;
/// The value that is recorded for a latency above the highest bucket of core's histogram, which
/// ends at 8 s.
pub const LATENCY_BEYOND_MS: u64 = 10_000;

/// The values at one moment. The default, which has no values, is a gap in the charts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// Free bytes of the member's share of the disk.
    pub free_bytes: Option<u64>,
    pub core: Option<CoreSample>,
}

/// The values from core's newest response, if that response is at most [`INTERVAL`] old.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoreSample {
    pub logical_bytes: u64,
    pub physical_bytes: u64,
    pub revision: u64,
    /// Over the last minute; `None` without requests.
    pub read_p99_ms: Option<u64>,
    pub write_p99_ms: Option<u64>,
    /// `None` until core has opened its store.
    pub failed_per_minute: Option<u64>,
}

impl Sample {
    pub fn take(observation: &Observation, disk: &DiskState, now: Instant) -> Self {
        let latest = observation.latest.as_ref();
        let fresh = latest.filter(|latest| now.duration_since(latest.at) <= INTERVAL);
        Self {
            free_bytes: disk.space.map(|space| space.free),
            core: fresh.and_then(|latest| CoreSample::of(&latest.response)),
        }
    }
}

impl CoreSample {
    /// Returns `None` unless core is serving or draining, because its figures are incomplete in
    /// other phases.
    fn of(response: &ObserveResponse) -> Option<Self> {
        if !matches!(phase(response), Phase::Serving | Phase::Draining) {
            return None;
        }
        let history = response.history.as_ref()?;
        let disk = response.disk.as_ref()?;
        let requests = response.requests.as_ref();
        // `most_within_ms` is the 99th percentile. It is unset if that is beyond the histogram.
        let p99_ms = |rate: RequestRate| {
            (rate.per_minute > 0).then(|| rate.most_within_ms.unwrap_or(LATENCY_BEYOND_MS))
        };
        Some(Self {
            read_p99_ms: requests.and_then(|requests| requests.reads).and_then(p99_ms),
            write_p99_ms: requests.and_then(|requests| requests.writes).and_then(p99_ms),
            failed_per_minute: requests.and_then(|requests| requests.failed_per_minute),
            logical_bytes: at_least_zero(disk.logical_bytes),
            physical_bytes: at_least_zero(disk.physical_bytes),
            revision: at_least_zero(history.revision),
        })
    }
}

/// The recent events and the newest [`SAMPLES`] samples, one for each interval.
#[derive(Clone, Debug)]
pub struct LastHour {
    start: Instant,
    samples: VecDeque<Sample>,
    /// The number of the interval that the newest sample belongs to, counted from `start`.
    newest_slot: u128,
    pub events: Events,
}

impl LastHour {
    pub fn starting(start: Instant) -> Self {
        let samples = VecDeque::with_capacity(SAMPLES);
        Self { start, samples, newest_slot: 0, events: Events::starting(start) }
    }

    /// When the sidecar started.
    pub fn start(&self) -> Instant {
        self.start
    }

    /// Adds a sample. Skipped intervals become gaps, and a second sample in the same interval
    /// replaces the first.
    pub fn add(&mut self, sample: Sample, now: Instant) {
        let slot = now.duration_since(self.start).as_millis() / INTERVAL.as_millis();
        if self.samples.is_empty() {
            self.newest_slot = slot;
        } else if slot <= self.newest_slot {
            self.samples.pop_back();
        } else {
            let missed = usize::try_from(slot - self.newest_slot - 1).unwrap_or(SAMPLES);
            for _ in 0..missed.min(SAMPLES) {
                self.push(Sample::default());
            }
            self.newest_slot = slot;
        }
        self.push(sample);
    }

    fn push(&mut self, sample: Sample) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Oldest first.
    pub fn samples(&self) -> impl Iterator<Item = &Sample> {
        self.samples.iter()
    }
}

/// The task that takes samples, and records events.
#[derive(Clone)]
pub struct Sampler {
    pub observed: watch::Receiver<Observation>,
    pub disk: watch::Receiver<DiskState>,
    pub backup: watch::Receiver<BackupState>,
    pub publish: watch::Sender<LastHour>,
}

impl Sampler {
    /// Runs until dropped. Takes the first sample after one interval.
    pub async fn run(mut self) {
        let mut next = Instant::now() + INTERVAL;
        loop {
            select! {
                () = sleep_until(next) => {
                    let now = Instant::now();
                    let sample = Sample::take(&self.observed.borrow(), &self.disk.borrow(), now);
                    self.publish.send_modify(|hour| hour.add(sample, now));
                    next = now + INTERVAL;
                }
                Ok(()) = self.observed.changed() => self.record_events(),
            }
        }
    }

    fn record_events(&mut self) {
        // Copy the values, so that the backup threads do not wait for these borrows.
        let latest = self.observed.borrow_and_update().latest.clone();
        let backup = self.backup.borrow().clone();
        self.publish.send_modify(|hour| {
            if let Some(latest) = &latest {
                hour.events.record_core(&latest.response, latest.at);
            }
            hour.events.record_backups(&backup, Instant::now(), unix_ms(SystemTime::now()));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::fake_core::serving;

    fn sample(free: u64) -> Sample {
        Sample { free_bytes: Some(free), core: None }
    }

    /// Adds samples at these seconds, with the second as the value. `None` is a gap.
    fn after(seconds: &[u64]) -> Vec<Option<u64>> {
        let start = Instant::now();
        let mut hour = LastHour::starting(start);
        for second in seconds {
            hour.add(sample(*second), start + Duration::from_secs(*second));
        }
        hour.samples().map(|sample| sample.free_bytes).collect()
    }

    #[test]
    fn each_interval_has_a_slot() {
        assert_eq!(after(&[]), []);
        assert_eq!(after(&[15, 30]), [Some(15), Some(30)]);
        assert_eq!(after(&[700]), [Some(700)], "no gap before the first sample");
        assert_eq!(after(&[15, 31, 46]), [Some(15), Some(31), Some(46)], "late samples");
        assert_eq!(after(&[15, 61]), [Some(15), None, None, Some(61)], "the sidecar was paused");
        assert_eq!(after(&[15, 16, 29]), [Some(29)], "the newest sample of an interval");
    }

    #[test]
    fn an_hour_of_samples_is_kept() {
        let all: Vec<u64> = (1..=500).map(|number| number * 15).collect();
        let kept = after(&all);
        assert_eq!((kept.len(), kept[0], kept[239]), (240, Some(261 * 15), Some(7500)));
        let kept = after(&[15, 1_000_000]);
        assert_eq!((kept.len(), kept[238], kept[239]), (240, None, Some(1_000_000)));
    }

    #[test]
    fn an_old_response_is_a_gap() {
        let now = Instant::now();
        let mut observation = Observation::default();
        let none = Sample::take(&observation, &DiskState::default(), now);
        assert_eq!(none, Sample::default());
        observation.record_response(serving(), now);
        let core = |later| {
            let later = now + Duration::from_secs(later);
            Sample::take(&observation, &DiskState::default(), later).core
        };
        assert_eq!(core(15).unwrap().revision, 5000);
        assert_eq!(core(16), None);
    }

    #[test]
    fn a_core_that_opens_its_store_has_no_figures() {
        let now = Instant::now();
        let mut response = serving();
        response.process.as_mut().unwrap().set_phase(Phase::Opening);
        let mut observation = Observation::default();
        observation.record_response(response, now);
        assert_eq!(Sample::take(&observation, &DiskState::default(), now).core, None);
    }

    #[tokio::test(start_paused = true)]
    async fn there_is_a_sample_each_interval() {
        let (_observer, observed) = watch::channel(Observation::default());
        let (_watch, disk) = watch::channel(DiskState::default());
        let (publish, mut hour) = watch::channel(LastHour::starting(Instant::now()));
        let start = Instant::now();
        let backup = watch::channel(BackupState::default()).1;
        tokio::spawn(Sampler { observed, disk, backup, publish }.run());
        for count in 1..4 {
            hour.changed().await.unwrap();
            assert_eq!(start.elapsed(), INTERVAL * count);
            assert_eq!(hour.borrow_and_update().samples().count(), count as usize);
        }
    }
}
