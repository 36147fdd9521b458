//! The metrics of the usage by prefix. A report has at most 20 prefixes of each level, which bounds
//! the number of series.

use metastore_messages::admin::{KeyGroup, UsageReport};
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, Opts, TextEncoder};

const BY_PREFIX: [Gauge<KeyGroup>; 7] = [
    ("metastore_usage_keys", "Live keys with the prefix.", |it| Some(it.keys as f64)),
    ("metastore_usage_live_bytes", "Bytes of the live keys with the prefix.", |it| {
        Some(it.live_bytes as f64)
    }),
    (
        "metastore_usage_history_bytes",
        "Bytes of the prefix's history that is not compacted.",
        |it| Some(it.history_bytes as f64),
    ),
    (
        "metastore_usage_error_bytes",
        "The most by which each size of the prefix may be wrong.",
        |it| Some(it.bytes_error as f64),
    ),
    (
        "metastore_usage_writes_per_second",
        "Puts and deletes of keys with the prefix, over the last minute.",
        |it| it.writes_per_second,
    ),
    (
        "metastore_usage_writes_error_per_second",
        "Three standard deviations of the prefix's write rate.",
        |it| it.writes_error,
    ),
    (
        "metastore_usage_watchers",
        "Watchers at this member whose key or range begins with the prefix.",
        |it| it.watchers.map(|it| it as f64),
    ),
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

/// A name, its help, and the value for an item. `None`: the item has no series.
pub(super) type Gauge<T> = (&'static str, &'static str, fn(&T) -> Option<f64>);

/// `families`, and the series of each gauge for each item, in the Prometheus text format. The
/// gauges are new for each scrape, so that the series of a prefix end when it is gone.
pub(super) fn gauges_text<'i, T: 'i>(
    mut families: Vec<MetricFamily>,
    gauges: &[Gauge<T>],
    label_names: [&str; 2],
    items: impl Iterator<Item = ([String; 2], &'i T)> + Clone,
) -> prometheus::Result<String> {
    for (name, help, value) in gauges {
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
