//! Measures the duration of requests by their type, and counts slow reads and slow applies.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metastore_domain::Command;
use prometheus::{Histogram, HistogramVec, IntCounter};
use tokio::time::Instant;

use super::register::{Register, Registered};
use crate::clock;
use crate::log_throttle::LogThrottle;

/// The type of a request. The variant's name is the metric's label, and follows etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Range,
    ReadonlyTxn,
    Put,
    DeleteRange,
    Txn,
    Compaction,
    LeaseGrant,
    LeaseRevoke,
    LeaseCheckpoint,
    Alarm,
    ClusterMemberAttrSet,
    Auth,
    Follow,
}

impl Request {
    /// The number of variants. `Follow` must remain the last one.
    const COUNT: usize = Self::Follow as usize + 1;
}

impl From<&Command> for Request {
    fn from(command: &Command) -> Self {
        match command {
            Command::Put(_) => Self::Put,
            Command::DeleteRange(_) => Self::DeleteRange,
            Command::Txn(_) => Self::Txn,
            Command::Compact { .. } => Self::Compaction,
            Command::LeaseGrant { .. } => Self::LeaseGrant,
            Command::LeaseRevoke { .. } => Self::LeaseRevoke,
            Command::LeaseCheckpoint(_) => Self::LeaseCheckpoint,
            Command::RaiseAlarm { .. } | Command::ClearAlarm { .. } => Self::Alarm,
            Command::PublishMember { .. } | Command::ChangeMember(_) => Self::ClusterMemberAttrSet,
            Command::Auth(_) | Command::Tokens(_) => Self::Auth,
            Command::Follow(_) => Self::Follow,
        }
    }
}

/// Histograms of the durations of requests.
#[derive(Debug)]
pub struct Durations {
    family: HistogramVec,
    /// Indexed by [`Request`].
    of_request: [ByOutcome; Request::COUNT],
    slow_count: IntCounter,
    /// The threshold in microseconds above which a read, or applying a group of writes, counts as
    /// slow.
    slow_after_us: AtomicU64,
    /// Throttles the warnings about slow applies, which the thread `consensus` logs.
    throttle: LogThrottle,
}

/// The histograms of one kind of request. Each is made at its first use.
#[derive(Debug, Default)]
struct ByOutcome {
    failed: OnceLock<Histogram>,
    succeeded: OnceLock<Histogram>,
}

impl Durations {
    pub fn new(register: &Register) -> Registered<Self> {
        let name = "etcd_server_request_duration_seconds";
        let opts = Register::durations(name, "Duration of requests, by what they ask.")?;
        Ok(Self {
            family: register.add(HistogramVec::new(opts, &["type", "success"]))?,
            of_request: Default::default(),
            slow_count: register.counter(
                "etcd_server_slow_apply_total",
                "Reads and groups of writes that took longer than METASTORE_WARNING_APPLY_DURATION.",
            )?,
            slow_after_us: AtomicU64::new(u64::MAX),
            throttle: LogThrottle::default(),
        })
    }

    /// The histograms that exist so far for this type of request: one for failures and one for
    /// successes.
    pub fn histograms_of(&self, request: Request) -> impl Iterator<Item = &Histogram> {
        let histograms = self.of_request.get(request as usize).into_iter();
        histograms.flat_map(|it| [&it.failed, &it.succeeded]).filter_map(OnceLock::get)
    }

    /// Starts to measure a request. The measurement ends when the result is dropped.
    pub fn start(&self, request: Request) -> Running<'_> {
        Running { durations: self, request, since: Instant::now(), is_ok: false }
    }

    /// Sets the threshold above which a read or an apply counts as slow.
    pub fn set_slow_threshold(&self, after: Duration) {
        let after_us = u64::try_from(after.as_micros()).unwrap_or(u64::MAX);
        self.slow_after_us.store(after_us, Ordering::Relaxed);
    }

    fn is_slow(&self, took: Duration) -> bool {
        took.as_micros() > u128::from(self.slow_after_us.load(Ordering::Relaxed))
    }

    /// Records how long it took to apply a group of commands. A slow apply is counted, and is
    /// logged at most once per second.
    pub fn record_apply(&self, took: Duration) {
        if !self.is_slow(took) {
            return;
        }
        self.slow_count.inc();
        if let Some(unlogged) = self.throttle.allow(clock::monotonic_ms()) {
            let took_ms = took.as_millis();
            tracing::warn!(took_ms, unlogged, "applying a group of writes was slow");
        }
    }

    fn observe(&self, request: Request, is_ok: bool, took: Duration) {
        if let Some(histograms) = self.of_request.get(request as usize) {
            let histogram = if is_ok { &histograms.succeeded } else { &histograms.failed };
            let make = || {
                let name = format!("{request:?}");
                let success = is_ok.to_string();
                self.family.with_label_values(&[&name, &success])
            };
            histogram.get_or_init(make).observe(took.as_secs_f64());
        }
        if matches!(request, Request::Range | Request::ReadonlyTxn) && self.is_slow(took) {
            self.slow_count.inc();
        }
    }
}

/// A request that is being measured. The request counts as failed unless [`Self::succeeded`] is
/// called before the drop.
#[derive(Debug)]
pub struct Running<'d> {
    durations: &'d Durations,
    request: Request,
    since: Instant,
    is_ok: bool,
}

impl Running<'_> {
    pub fn succeeded(mut self) {
        self.is_ok = true;
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.durations.observe(self.request, self.is_ok, self.since.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_is_measured_until_it_succeeds_or_is_dropped() {
        let durations = Durations::new(&Register::default()).unwrap();
        durations.set_slow_threshold(Duration::from_millis(999));
        let timer = durations.start(Request::Range);
        tokio::time::advance(Duration::from_secs(1)).await;
        timer.succeeded();
        drop(durations.start(Request::ClusterMemberAttrSet));
        let of = |kind, success| {
            let histogram = durations.family.with_label_values(&[kind, success]);
            (histogram.get_sample_count(), histogram.get_sample_sum())
        };
        assert_eq!(of("Range", "true"), (1, 1.0));
        assert_eq!(of("ClusterMemberAttrSet", "false"), (1, 0.0));
        assert_eq!(durations.slow_count.get(), 1);
    }
}
