//! Reports the store's usage by key prefix (`docs/design/usage.md`). The thread `usage` scans the
//! store. This module contains the state that it shares with the request handlers, and converts its
//! results into messages and metrics.

mod metrics;
pub(crate) mod quotas;
mod report;
mod shared;

pub(crate) use metrics::metrics_text;
pub use report::{Activity, report};
pub use shared::{QueuedQuery, Signals, Usage};
