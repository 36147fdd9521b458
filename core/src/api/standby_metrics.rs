//! The metrics of a standby, which are rendered from its status report (`standby.rs`).

use metastore_messages::admin as pb;
use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, Opts, TextEncoder};

use super::standby::Task;

/// Renders the report as metrics in the Prometheus text format.
pub(crate) fn metrics_text(report: &pb::Standby) -> prometheus::Result<String> {
    let mut families = Vec::new();
    for (name, help, value) in [
        (
            "metastore_standby_lag_seconds",
            "For how long the source has had a revision that this member lacks, or has not responded.",
            Some(report.lag_ms as f64 / 1000.0),
        ),
        (
            "metastore_standby_lag_revisions",
            "Revisions of the source that this member lacks, as of the source's last response.",
            Some(report.lag_revisions as f64),
        ),
        (
            "metastore_standby_stopped",
            "1 if only a new copy can follow the source.",
            Some((!report.stopped.is_empty()).into()),
        ),
        (
            "metastore_standby_hashes_agree",
            "1 if HashKV was equal to the source's at the last comparison.",
            report.hashes_agree.map(f64::from),
        ),
        (
            "metastore_standby_compared_revision",
            "The revision of the last comparison of HashKV.",
            report.hashes_agree.is_some().then_some(report.compared_revision as f64),
        ),
    ] {
        let Some(value) = value else { continue };
        let gauge = Gauge::new(name, help)?;
        gauge.set(value);
        families.extend(gauge.collect());
    }
    let help = "1 while a task of the standby fails at this member.";
    let failing = GaugeVec::new(Opts::new("metastore_standby_task_failing", help), &["task"])?;
    for task in Task::ALL.map(Task::name) {
        let fails = report.failures.iter().any(|failure| failure.task == task);
        failing.with_label_values(&[task]).set(fails.into());
    }
    families.extend(failing.collect());
    TextEncoder::new().encode_to_string(&families)
}
