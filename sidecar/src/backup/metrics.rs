//! Metrics of backups. The times are read from the object store, so every member reports them, and
//! not only the member that uploads.

use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, Opts};

use super::state::{BackupState, BackupStep};
use crate::metrics::families::{BACKUP_PREFIX, VALID};

/// Clones share their values.
#[derive(Clone)]
pub struct BackupMetrics {
    enabled: Gauge,
    is_uploader: Gauge,
    // The three times are vectors without labels, so that they are absent until the object store
    // has been read. After that, 0 means that the event has never happened.
    backup_time: GaugeVec,
    log_time: GaugeVec,
    verified_time: GaugeVec,
    failures: IntCounterVec,
    pub(super) uploaded_bytes: IntCounter,
}

impl Default for BackupMetrics {
    fn default() -> Self {
        let opts = |name: &str, help: &str| Opts::new(format!("{BACKUP_PREFIX}{name}"), help);
        let gauge = |name, help| Gauge::with_opts(opts(name, help)).expect(VALID);
        let time = |name, help| {
            GaugeVec::new(opts(&format!("{name}_timestamp_seconds"), help), &[]).expect(VALID)
        };
        let failures = opts("failures_total", "Failed attempts of this member, by kind.");
        let failures = IntCounterVec::new(failures, &["kind"]).expect(VALID);
        // Create each series, so that it is reported as 0 before the first failure.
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
            backup_time: time("last_success", "The time of the newest backup; 0 if there is none."),
            log_time: time("log_last_success", "The time until which every write is stored."),
            verified_time: time(
                "last_verified",
                "When `metastore-core verify` last succeeded; 0 if never.",
            ),
            failures,
            uploaded_bytes: IntCounter::with_opts(uploaded).expect(VALID),
        }
    }
}

fn set_time(gauge: &GaugeVec, unix_ms: Option<i64>) {
    gauge.with_label_values::<&str>(&[]).set(unix_ms.unwrap_or(0) as f64 / 1000.0);
}

impl BackupMetrics {
    /// The collectors, for the caller to register once.
    pub fn families(&self) -> Vec<Box<dyn Collector>> {
        vec![
            Box::new(self.enabled.clone()),
            Box::new(self.is_uploader.clone()),
            Box::new(self.failures.clone()),
            Box::new(self.uploaded_bytes.clone()),
            Box::new(self.backup_time.clone()),
            Box::new(self.log_time.clone()),
            Box::new(self.verified_time.clone()),
        ]
    }

    pub(super) fn count_failure(&self, step: BackupStep) {
        self.failures.with_label_values(&[step.name()]).inc();
    }

    /// Sets the gauges from `state`.
    pub(super) fn show(&self, state: &BackupState) {
        self.enabled.set(u8::from(state.url.is_some()).into());
        self.is_uploader.set(u8::from(state.is_uploader).into());
        let are_times_known = state.is_store_listed;
        if are_times_known {
            set_time(&self.backup_time, state.backup_ms);
            set_time(&self.log_time, state.log_ms);
            set_time(&self.verified_time, state.verified_ms);
        }
    }
}
