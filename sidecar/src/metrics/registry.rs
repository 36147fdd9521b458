//! The registry of all the sidecar's metrics, which renders them in Prometheus's text format.
//!
//! The metrics that are derived from the health checks (the `Verdict`) are updated at each scrape.
//! Nothing here does I/O.

use std::sync::{Mutex, PoisonError};

use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, IntCounter, IntGauge, Opts, Registry, TextEncoder};

use super::dropped_lines;
use super::families::{VALID, gauge, gauge_vec, opts};
use super::probes::ProbeCounts;
use crate::health::verdict::{Probe, Status, Verdict};

const UNIQUE: &str = "names are constants, and no two are the same";

pub struct Metrics {
    pub probe_counts: ProbeCounts,
    registry: Registry,
    core_up: IntGauge,
    observation_age: Gauge,
    probes: GaugeVec,
    checks: GaugeVec,
    findings: GaugeVec,
    warnings: Gauge,
    /// A scrape reads this counter and then adds the difference to the current total. The lock
    /// keeps two scrapes from adding the same difference.
    dropped_lines: Mutex<IntCounter>,
}

impl Metrics {
    /// `others` are the families of other modules.
    pub fn new(others: impl IntoIterator<Item = Box<dyn Collector>>) -> Self {
        let registry = Registry::new();
        let info = gauge_vec("build_info", "The version of the sidecar, as a label.", "version");
        let info = register(&registry, &info);
        info.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1.0);
        let probe_counts = ProbeCounts::default();
        for family in others.into_iter().chain(probe_counts.families()) {
            registry.register(family).expect(UNIQUE);
        }
        let up = Opts::new("metastore_core_up", "Whether core answered the sidecar recently.");
        let up = IntGauge::with_opts(up).expect(VALID);
        let probes = gauge_vec("probe_success", "Whether a probe would succeed now.", "probe");
        let age =
            gauge("observation_age_seconds", "Age of core's newest response; -1 before the first.");
        let checks = opts("check_success", "Whether a check succeeds now; absent where unknown.");
        let checks = GaugeVec::new(checks, &["probe", "check"]).expect(VALID);
        let findings = Opts::new(
            "metastore_finding",
            "A problem that this sidecar sees at a member; without a member, in the whole cluster.",
        );
        let findings = GaugeVec::new(findings, &["kind", "member"]).expect(VALID);
        let warnings = gauge("config_warnings", "Warnings about the configuration.");
        let dropped = opts(
            "log_lines_dropped_total",
            "Log lines that were dropped because standard error failed or was not read in time.",
        );
        let dropped = IntCounter::with_opts(dropped).expect(VALID);
        Self {
            probe_counts,
            dropped_lines: Mutex::new(register(&registry, &dropped)),
            core_up: register(&registry, &up),
            observation_age: register(&registry, &age),
            probes: register(&registry, &probes),
            checks: register(&registry, &checks),
            findings: register(&registry, &findings),
            warnings: register(&registry, &warnings),
            registry,
        }
    }

    /// Updates the derived metrics, and renders all metrics. Each entry of `problems` contains the
    /// labels `kind` and `member` of a finding. `warnings` is the number of warnings about the
    /// settings.
    pub fn text(&self, verdict: &Verdict, problems: &[[String; 2]], warnings: usize) -> String {
        self.warnings.set(warnings as f64);
        let dropped = self.dropped_lines.lock().unwrap_or_else(PoisonError::into_inner);
        dropped.inc_by(dropped_lines::total().saturating_sub(dropped.get()));
        self.core_up.set(verdict.is_observed().into());
        self.observation_age.set(verdict.age.map_or(-1.0, |age| age.as_secs_f64()));
        self.set_findings(problems);
        self.set_probes_and_checks(verdict);
        TextEncoder::new().encode_to_string(&self.registry.gather()).expect(VALID)
    }

    fn set_findings(&self, problems: &[[String; 2]]) {
        // Reset, so that a problem that has ended disappears.
        self.findings.reset();
        for labels in problems {
            self.findings.with_label_values(labels).set(1.0);
        }
    }

    fn set_probes_and_checks(&self, verdict: &Verdict) {
        // Reset, so that a check that has become unknown does not keep its last value.
        self.checks.reset();
        for probe in Probe::ALL {
            let value = f64::from(u8::from(verdict.passes(probe)));
            self.probes.with_label_values(&[probe.name()]).set(value);
            for check in verdict.checks_of(probe) {
                let value = match check.status {
                    Status::Ok => 1.0,
                    Status::Failed(_) => 0.0,
                    Status::Unknown => continue,
                };
                self.checks.with_label_values(&[probe.name(), check.name]).set(value);
            }
        }
    }
}

/// Registers the family, and returns a handle that shares its values.
fn register<F: Collector + Clone + 'static>(registry: &Registry, family: &F) -> F {
    registry.register(Box::new(family.clone())).expect(UNIQUE);
    family.clone()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use tokio::time::Instant;

    use super::*;
    use crate::admin::fake_core::serving;
    use crate::compaction::metrics::CompactionMetrics;
    use crate::compaction::state::Outcome;
    use crate::health::evaluate;
    use crate::health::observation::Observation;
    use crate::metrics::core::OWN_PREFIXES;
    use crate::tunable::Tunable;

    const SECOND: Duration = Duration::from_secs(1);

    fn verdict(age: Duration) -> Verdict {
        let mut observation = Observation::default();
        let now = Instant::now();
        observation.record_response(serving(), now);
        evaluate(&observation, &Tunable::default().health, now + age)
    }

    #[test]
    fn all_families_have_values() {
        let compaction = CompactionMetrics::default();
        let outcome = Outcome::Compacted { revision: 9, removed: 5 };
        compaction.record(&outcome, SECOND, UNIX_EPOCH + 7 * SECOND);
        let text =
            Metrics::new(compaction.families()).text(&verdict(Duration::from_millis(500)), &[], 2);
        for line in [
            "metastore_core_up 1",
            "metastore_sidecar_observation_age_seconds 0.5",
            "metastore_sidecar_probe_success{probe=\"readiness\"} 1",
            "metastore_sidecar_check_success{check=\"data_corruption\",probe=\"readiness\"} 1",
            "metastore_sidecar_config_warnings 2",
            "etcd_server_health_success 0",
            "metastore_sidecar_compaction_runs_total{result=\"compacted\"} 1",
            "metastore_sidecar_compaction_runs_total{result=\"failed\"} 0",
            "metastore_sidecar_compaction_removed_revisions_total 5",
            "metastore_sidecar_compaction_duration_seconds_count 1",
            "metastore_sidecar_compaction_last_success_timestamp_seconds 7",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
        assert!(text.contains("metastore_sidecar_build_info{version="));
    }

    #[test]
    fn a_stale_observation_means_down() {
        let metrics = Metrics::new([]);
        let text = metrics.text(&verdict(3 * SECOND), &[], 0);
        assert!(text.contains("\nmetastore_core_up 0\n"), "{text}");
        assert!(text.contains("{probe=\"readiness\"} 0"));
        assert!(text.contains("{check=\"observed\",probe=\"readiness\"} 0\n"), "{text}");
        assert!(!text.contains("{check=\"data_corruption\",probe=\"readiness\"}"), "{text}");
    }

    #[test]
    fn each_family_has_one_of_the_sidecars_prefixes() {
        let text = Metrics::new([]).text(&verdict(SECOND), &[], 0);
        let is_own = |line: &str| OWN_PREFIXES.iter().any(|prefix| line.starts_with(prefix));
        assert!(text.lines().all(|line| line.starts_with('#') || is_own(line)), "{text}");
    }
}
