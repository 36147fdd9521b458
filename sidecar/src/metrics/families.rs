//! Helpers that create the sidecar's metrics, with names that begin with `metastore_sidecar_`.

use prometheus::{Gauge, GaugeVec, Opts};

pub const PREFIX: &str = "metastore_sidecar_";
pub const BACKUP_PREFIX: &str = "metastore_backup_";
/// The message for `expect` when a metric is created or encoded.
pub const VALID: &str = "names, labels and helps are constants, and valid";

pub fn opts(name: &str, help: &str) -> Opts {
    Opts::new(format!("{PREFIX}{name}"), help)
}

pub fn gauge(name: &str, help: &str) -> Gauge {
    Gauge::with_opts(opts(name, help)).expect(VALID)
}

pub fn gauge_vec(name: &str, help: &str, label: &str) -> GaugeVec {
    GaugeVec::new(opts(name, help), &[label]).expect(VALID)
}
