//! Measures the file system of the data directory each second, for warnings, metrics and the status
//! page.
//!
//! ```text
//!  watch (a loop): space (measures) ──► levels, forecast ──► DiskState ──► check, metrics, report
//! ```
//!
//! The sidecar only reports. Core itself refuses writes when too little is free, and raises the
//! alarm NOSPACE.

pub mod check;
pub mod forecast;
pub mod levels;
pub mod metrics;
pub mod space;
pub mod state;
pub mod watch;

pub use levels::Level;
pub use metrics::DiskMetrics;
pub use space::{Space, Volume};
pub use state::DiskState;
pub use watch::DiskWatch;
