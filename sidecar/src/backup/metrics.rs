//! Metrics of backups. The times come from the object store, so every member shows them.

use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, Opts};

use super::state::{BackupState, BackupStep};
use crate::metrics::families::{BACKUP_PREFIX, VALID};

/// Clones share their values.
#[derive(Clone)]
pub struct BackupMetrics {
    enabled: Gauge,
    is_uploader: Gauge,
    /// Without labels. They are absent until the object store was read, and 0 if it has none.
    times: [GaugeVec; 3],
    failures: IntCounterVec,
    pub(super) uploaded_bytes: IntCounter,
}

impl Default for BackupMetrics {
    fn default() -> Self {
        let opts = |name: &str, help: &str| Opts::new(format!("{BACKUP_PREFIX}{name}"), help);
        let gauge = |name, help| Gauge::with_opts(opts(name, help)).expect(VALID);
        let time = |(name, help)| {
            GaugeVec::new(opts(&format!("{name}_timestamp_seconds"), help), &[]).expect(VALID)
        };
        let failures = opts("failures_total", "Failed attempts of this member, by kind.");
        let failures = IntCounterVec::new(failures, &["kind"]).expect(VALID);
        for step in BackupStep::ALL {
            failures.with_label_values(&[step.name()]).reset();
        }
        let uploaded = opts("uploaded_bytes_total", "Bytes that this member has uploaded.");
        Self {
            enabled: gauge("enabled", "Whether METASTORE_BACKUP_URL is set."),
            is_uploader: gauge(
                "is_uploader",
                "Whether this member uploads the log, or without a log the backups.",
            ),
            times: [
                ("last_success", "The time of the newest backup; 0 if there is none."),
                ("log_last_success", "The time until which every write is stored."),
                ("last_verified", "When `metastore-core verify` last succeeded; 0 if never."),
            ]
            .map(time),
            failures,
            uploaded_bytes: IntCounter::with_opts(uploaded).expect(VALID),
        }
    }
}

impl BackupMetrics {
    /// The collectors, for the caller to register once.
    pub fn families(&self) -> Vec<Box<dyn Collector>> {
        let mut all: Vec<Box<dyn Collector>> = vec![
            Box::new(self.enabled.clone()),
            Box::new(self.is_uploader.clone()),
            Box::new(self.failures.clone()),
            Box::new(self.uploaded_bytes.clone()),
        ];
        all.extend(self.times.iter().map(|time| Box::new(time.clone()) as Box<dyn Collector>));
        all
    }

    pub(super) fn count_failure(&self, step: BackupStep) {
        self.failures.with_label_values(&[step.name()]).inc();
    }

    pub(super) fn show(&self, state: &BackupState) {
        self.enabled.set(u8::from(state.url.is_some()).into());
        self.is_uploader.set(u8::from(state.is_uploader).into());
        let times = [state.backup_ms, state.log_ms, state.verified_ms];
        for (gauge, unix_ms) in self.times.iter().zip(times).filter(|_| state.is_listed) {
            gauge.with_label_values::<&str>(&[]).set(unix_ms.unwrap_or(0) as f64 / 1000.0);
        }
    }
}
