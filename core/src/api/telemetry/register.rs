//! Helpers that create a Prometheus metric and register it in one step.

use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};

pub(super) type Registered<T> = Result<T, prometheus::Error>;

/// The registry while it is being filled.
#[derive(Debug, Default)]
pub struct Register(pub Registry);

impl Register {
    /// Registers a newly constructed metric, and returns it. An error of the constructor is passed
    /// on.
    pub fn add<C: Collector + Clone + 'static>(&self, made: Registered<C>) -> Registered<C> {
        let collector = made?;
        self.0.register(Box::new(collector.clone()))?;
        Ok(collector)
    }

    pub fn counter(&self, name: &str, help: &str) -> Registered<IntCounter> {
        self.add(IntCounter::new(name, help))
    }

    pub fn counters(&self, name: &str, help: &str, labels: &[&str]) -> Registered<IntCounterVec> {
        self.add(IntCounterVec::new(Opts::new(name, help), labels))
    }

    pub fn gauge(&self, name: &str, help: &str) -> Registered<IntGauge> {
        self.add(IntGauge::new(name, help))
    }

    pub fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> Registered<IntGaugeVec> {
        self.add(IntGaugeVec::new(Opts::new(name, help), labels))
    }

    /// Registers an info metric: a gauge that is always 1, and whose label carries `text`.
    pub fn text(&self, name: &str, help: &str, label: &str, text: &str) -> Registered<()> {
        self.gauges(name, help, &[label])?.with_label_values(&[text]).set(1);
        Ok(())
    }

    /// A histogram of durations.
    pub fn seconds(&self, name: &str, help: &str) -> Registered<Histogram> {
        self.add(Histogram::with_opts(Self::durations(name, help)?))
    }

    /// etcd's buckets for durations: from 1 ms to 8.192 s, each twice the one before.
    pub fn durations(name: &str, help: &str) -> Registered<HistogramOpts> {
        let buckets = prometheus::exponential_buckets(0.001, 2.0, 14)?;
        Ok(HistogramOpts::new(name, help).buckets(buckets))
    }
}

/// Raises a counter to a total that is counted elsewhere.
pub(super) fn advance(counter: &IntCounter, total: u64) {
    counter.inc_by(total.saturating_sub(counter.get()));
}
