//! Traces: the stages of some calls, sent to an OpenTelemetry collector.
//!
//! No span exists while a call runs. When it has ended, its record goes through a queue to the thread
//! `traces`, which makes the spans. The same queue has the times of the commands that this member has applied.
//!
//! | question | file |
//! |---|---|
//! | which calls are traced, and what happens when they are too many | `chosen.rs` |
//! | to which trace does a call belong | `api/telemetry/trace_ids.rs` |
//! | which spans has a call, and what do they tell | `spans.rs` |
//! | how do spans reach the collector, and what if it does not take them | `exporter.rs`, `collector.rs` |
//! | how many spans were exported or dropped | `counts.rs` |

mod chosen;
mod collector;
mod counts;
mod exporter;
mod spans;

pub use chosen::{Traces, log};
pub use counts::SpanCounts;
pub use exporter::Exporter;

#[cfg(test)]
mod tests;
