//! Observes the calls that this member serves: Prometheus metrics, OpenTelemetry traces, and log
//! lines for slow calls and abusive clients.

pub(super) mod abuse;
pub mod durations;
pub(super) mod measured;
pub mod memory_metrics;
pub mod metrics;
pub(super) mod peer_metrics;
mod process_metrics;
pub mod record;
mod register;
pub mod rpc_metrics;
pub(super) mod slow;
mod store_metrics;
mod tls_metrics;
mod trace_ids;
pub mod traces;
