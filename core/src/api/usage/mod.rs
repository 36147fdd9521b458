//! The usage by key prefix (`docs/design/usage.md`): what the thread `usage` shares with the
//! serving threads, and its result as a message and as metrics.

mod metrics;
pub(crate) mod quotas;
mod report;
mod shared;

pub(crate) use metrics::metrics_text;
pub use report::{Activity, report};
pub use shared::{OwnScan, Pending, Usage};
