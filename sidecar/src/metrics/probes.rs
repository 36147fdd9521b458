//! Counts of probe results, under etcd's metric names.

use prometheus::core::Collector;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Opts};

use super::families::VALID;
use crate::health::verdict::{Check, Probe};

/// The prefix of etcd's metrics about probes. Core uses the same names for the probes on its client
/// port, but a scrape of the sidecar contains only the sidecar's counts.
pub const PREFIX: &str = "etcd_server_health";

/// The counters of probe results. Clones share their values.
#[derive(Clone)]
pub struct ProbeCounts {
    success: IntCounter,
    failures: IntCounter,
    newest: IntGaugeVec,
    total: IntCounterVec,
}

impl Default for ProbeCounts {
    fn default() -> Self {
        let opts = |name: &str, help: &str| Opts::new(format!("{PREFIX}{name}"), help);
        let counter = |name, help| IntCounter::with_opts(opts(name, help)).expect(VALID);
        // etcd's names are `etcd_server_healthcheck` and `etcd_server_healthchecks_total`.
        let newest = opts("check", "The newest result of a check that a probe asked for.");
        let total = opts("checks_total", "Checks that probes asked for, by result.");
        Self {
            success: counter("_success", "Healthy responses of /health."),
            failures: counter("_failures", "Unhealthy responses of /health."),
            newest: IntGaugeVec::new(newest, &["type", "name"]).expect(VALID),
            total: IntCounterVec::new(total, &["type", "name", "status"]).expect(VALID),
        }
    }
}

impl ProbeCounts {
    /// Counts one response of `/health`.
    pub fn count_health(&self, is_healthy: bool) {
        let counter = if is_healthy { &self.success } else { &self.failures };
        counter.inc();
    }

    /// Counts the checks of one response. An unknown check fails no probe and counts as a success.
    pub fn count_checks(&self, probe: Probe, checks: &[&Check]) {
        let kind = match probe {
            Probe::Startup => "startup",
            Probe::Live => "livez",
            Probe::Ready => "readyz",
            // etcd has no metric for the single checks of `/health`.
            Probe::Health => return,
        };
        for check in checks {
            let passes = check.failure().is_none();
            let status = if passes { "success" } else { "error" };
            self.newest.with_label_values(&[kind, check.name]).set(passes.into());
            self.total.with_label_values(&[kind, check.name, status]).inc();
        }
    }

    /// The collectors, for the caller to register once.
    pub fn families(&self) -> [Box<dyn Collector>; 4] {
        [
            Box::new(self.success.clone()),
            Box::new(self.failures.clone()),
            Box::new(self.newest.clone()),
            Box::new(self.total.clone()),
        ]
    }
}
