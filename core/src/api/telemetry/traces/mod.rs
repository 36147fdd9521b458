//! Sends traces of sampled and slow calls to an OpenTelemetry collector.
//!
//! No span exists while a call runs. When the call has ended, its record is queued for the thread
//! `traces`, which builds the spans. The same queue carries the timing of the traced commands that
//! this member has applied.

mod chosen;
mod exporter;
mod spans;

pub use chosen::SpanCounts;
pub use chosen::{Traces, log};
pub use exporter::Exporter;

#[cfg(test)]
mod tests;
