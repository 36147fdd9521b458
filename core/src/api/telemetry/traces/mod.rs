//! Traces: the stages of some calls, sent to an OpenTelemetry collector.
//!
//! No span exists while a call runs. When it has ended, its record goes through a queue to the
//! thread `traces`, which makes the spans. The same queue has the times of the commands that this
//! member has applied.

mod chosen;
mod exporter;
mod spans;

pub use chosen::SpanCounts;
pub use chosen::{Traces, log};
pub use exporter::Exporter;

#[cfg(test)]
mod tests;
