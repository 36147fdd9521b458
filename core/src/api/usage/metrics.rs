//! Renders the report on the usage by key prefix as metrics. A prefix's *level* is its depth in the
//! key hierarchy. A report contains at most 20 prefixes per level, which bounds the number of
//! series.

use metastore_messages::admin::{KeyGroup, UsageReport};
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, Opts, TextEncoder};

/// A metric with one series for each item.
pub(super) struct GaugeDefinition<T> {
    pub name: &'static str,
    pub help: &'static str,
    /// Returns `None` if the item has no series.
    pub value: fn(&T) -> Option<f64>,
}

const BY_PREFIX: [GaugeDefinition<KeyGroup>; 7] = [
    GaugeDefinition {
        name: "metastore_usage_keys",
        help: "Live keys with the prefix.",
        value: |group| Some(group.keys as f64),
    },
    GaugeDefinition {
        name: "metastore_usage_live_bytes",
        help: "Bytes of the live keys with the prefix.",
        value: |group| Some(group.live_bytes as f64),
    },
    GaugeDefinition {
        name: "metastore_usage_history_bytes",
        help: "Bytes of the prefix's history that is not compacted.",
        value: |group| Some(group.history_bytes as f64),
    },
    GaugeDefinition {
        name: "metastore_usage_error_bytes",
        help: "The most by which each size of the prefix may be wrong.",
        value: |group| Some(group.bytes_error as f64),
    },
    GaugeDefinition {
        name: "metastore_usage_writes_per_second",
        help: "Puts and deletes of keys with the prefix, over the last minute.",
        value: |group| group.writes_per_second,
    },
    GaugeDefinition {
        name: "metastore_usage_writes_error_per_second",
        help: "Three standard deviations of the prefix's write rate.",
        value: |group| group.writes_error,
    },
    GaugeDefinition {
        name: "metastore_usage_watchers",
        help: "Watchers at this member whose key or range begins with the prefix.",
        value: |group| group.watchers.map(|it| it as f64),
    },
];

/// The metrics in the Prometheus text format.
pub(crate) fn metrics_text(report: &UsageReport) -> prometheus::Result<String> {
    let age =
        prometheus::Gauge::new("metastore_usage_age_seconds", "The age of the sizes by prefix.")?;
    age.set(report.age_ms as f64 / 1000.0);
    let groups = report.total.iter().chain(&report.prefixes);
    let groups = groups.map(|it| ([it.level.to_string(), it.name.clone()], it));
    gauges_text(age.collect(), &BY_PREFIX, ["level", "prefix"], groups)
}

/// Renders `families`, followed by one series per gauge and item, in the Prometheus text format.
/// The gauges are created again for each scrape, so that the series of a prefix disappear with the
/// prefix.
pub(super) fn gauges_text<'i, T: 'i>(
    mut families: Vec<MetricFamily>,
    gauges: &[GaugeDefinition<T>],
    label_names: [&str; 2],
    items: impl Iterator<Item = ([String; 2], &'i T)> + Clone,
) -> prometheus::Result<String> {
    for GaugeDefinition { name, help, value } in gauges {
        let series = GaugeVec::new(Opts::new(*name, *help), &label_names)?;
        for (labels, item) in items.clone() {
            if let Some(value) = value(item) {
                series.with_label_values(&labels).set(value);
            }
        }
        families.extend(series.collect());
    }
    families.retain(|it| !it.get_metric().is_empty());
    TextEncoder::new().encode_to_string(&families)
}
