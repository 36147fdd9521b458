//! Counts the spans that were exported or dropped.

use prometheus::IntCounter;

use crate::api::telemetry::register::{Register, Registered};

#[derive(Debug, Clone)]
pub struct SpanCounts {
    pub(super) exported: IntCounter,
    pub(super) dropped: IntCounter,
}

impl SpanCounts {
    pub fn new(register: &Register) -> Registered<Self> {
        let all = register.counters(
            "metastore_trace_spans_total",
            "Spans of traces: exported to the collector, or dropped because it did not take them or they \
             were too many. A call that was not traced for that reason counts as one.",
            &["result"],
        )?;
        let [exported, dropped] = ["exported", "dropped"].map(|it| all.with_label_values(&[it]));
        Ok(Self { exported, dropped })
    }
}
