//! Metrics of compaction.

use std::time::{Duration, SystemTime};

use prometheus::core::Collector;
use prometheus::{Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec};

use super::state::{CompactionState, Outcome, Skip};
use crate::metrics::families::{VALID, gauge, opts};
use crate::wall_clock::unix_ms;

/// The buckets of the duration histogram. The last one is the deadline of a compaction.
const DURATION_BUCKETS_SECONDS: [f64; 7] = [0.001, 0.01, 0.05, 0.25, 1.0, 5.0, 30.0];

/// Clones share their values.
#[derive(Clone)]
pub struct CompactionMetrics {
    runs: IntCounterVec,
    skips: IntCounterVec,
    removed: IntCounter,
    duration: Histogram,
    last_success: Gauge,
    next_due: Gauge,
    lag: Gauge,
    paused: Gauge,
}

impl Default for CompactionMetrics {
    fn default() -> Self {
        let removed =
            opts("compaction_removed_revisions_total", "Revisions that compactions removed.");
        let duration = HistogramOpts::from(opts(
            "compaction_duration_seconds",
            "Duration of core's compactions, also of those that failed.",
        ));
        let metrics = Self {
            runs: labelled_counter(
                opts("compaction_runs_total", "Runs of the compaction scheduler, by result."),
                "result",
                &Outcome::RESULTS,
            ),
            skips: labelled_counter(
                opts(
                    "compaction_skips_total",
                    "Skipped runs of the compaction scheduler, by reason.",
                ),
                "reason",
                &Skip::REASONS,
            ),
            removed: IntCounter::with_opts(removed).expect(VALID),
            duration: Histogram::with_opts(duration.buckets(DURATION_BUCKETS_SECONDS.into()))
                .expect(VALID),
            last_success: gauge(
                "compaction_last_success_timestamp_seconds",
                "End of the newest successful run in seconds since 1970.",
            ),
            next_due: gauge(
                "compaction_next_due_timestamp_seconds",
                "When the next run is due in seconds since 1970; 0 while compaction is off. In the \
                 past: the run waits until the reason to skip it has ended.",
            ),
            lag: gauge(
                "compaction_lag_revisions",
                "Revisions that a run would remove now; NaN before core's first response.",
            ),
            paused: gauge("compaction_paused", "Whether automatic compaction is off."),
        };
        metrics.lag.set(f64::NAN);
        metrics
    }
}

/// A counter that has a series for each of the label's `values` from the start.
fn labelled_counter(opts: prometheus::Opts, label: &str, values: &[&str]) -> IntCounterVec {
    let counter = IntCounterVec::new(opts, &[label]).expect(VALID);
    for value in values {
        counter.with_label_values(&[*value]);
    }
    counter
}

impl CompactionMetrics {
    /// Counts a run. `ended` is the wall-clock time at which it ended.
    pub fn record(&self, outcome: &Outcome, took: Duration, ended: SystemTime) {
        self.runs.with_label_values(&[outcome.result()]).inc();
        match outcome {
            Outcome::Compacted { removed, .. } => {
                self.removed.inc_by(*removed);
                self.duration.observe(took.as_secs_f64());
            }
            Outcome::Failed(_) => self.duration.observe(took.as_secs_f64()),
            Outcome::Skipped(skip) => self.skips.with_label_values(&[skip.reason()]).inc(),
            Outcome::Nothing => {}
        }
        if outcome.is_success() {
            self.last_success.set(seconds(ended));
        }
    }

    /// Sets the gauges from `state`.
    pub fn show(&self, state: &CompactionState) {
        self.next_due.set(state.next_due.map_or(0.0, seconds));
        self.lag.set(state.lag.map_or(f64::NAN, |revisions| revisions as f64));
        self.paused.set(f64::from(u8::from(!state.enabled)));
    }

    /// The collectors, for the caller to register once.
    pub fn families(&self) -> [Box<dyn Collector>; 8] {
        [
            Box::new(self.runs.clone()),
            Box::new(self.skips.clone()),
            Box::new(self.removed.clone()),
            Box::new(self.duration.clone()),
            Box::new(self.last_success.clone()),
            Box::new(self.next_due.clone()),
            Box::new(self.lag.clone()),
            Box::new(self.paused.clone()),
        ]
    }

    #[cfg(test)]
    pub(crate) fn runs(&self, result: &str) -> u64 {
        self.runs.with_label_values(&[result]).get()
    }

    #[cfg(test)]
    pub(crate) fn skips(&self, reason: &str) -> u64 {
        self.skips.with_label_values(&[reason]).get()
    }

    #[cfg(test)]
    pub(crate) fn removed(&self) -> u64 {
        self.removed.get()
    }

    #[cfg(test)]
    pub(crate) fn shown(&self) -> [f64; 4] {
        [self.last_success.get(), self.next_due.get(), self.lag.get(), self.paused.get()]
    }
}

/// Seconds since 1970.
fn seconds(time: SystemTime) -> f64 {
    Duration::from_millis(unix_ms(time).unsigned_abs()).as_secs_f64()
}
