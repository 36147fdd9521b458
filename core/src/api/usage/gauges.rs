//! Gauges that are new for each scrape, so that the series of a prefix end when it is gone.

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, Opts, TextEncoder};

/// A name, its help, and the value for an item. `None`: the item has no series.
pub(super) type Gauge<T> = (&'static str, &'static str, fn(&T) -> Option<f64>);

/// `families`, and the series of each gauge for each item, in the Prometheus text format.
pub(super) fn text<'i, T: 'i>(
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
