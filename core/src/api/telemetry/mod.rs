//! Metrics, traces and the log of slow or abusive calls.

pub(super) mod abuse;
pub mod durations;
mod log_throttle;
pub mod metrics;
mod peer_metrics;
mod process_metrics;
pub mod record;
mod register;
pub mod rpc_metrics;
pub(super) mod slow;
mod trace_ids;
pub mod traces;
