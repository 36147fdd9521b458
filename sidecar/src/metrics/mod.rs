//! What Prometheus scrapes from the sidecar: its own metrics, and core's.
//!
//! [`families`] has the helpers with which other modules create their metrics.

pub mod core;
pub mod dropped_lines;
pub mod families;
pub mod probes;
pub mod process;
pub mod registry;

pub use self::core::CoreMetrics;
pub use process::ProcessMetrics;
pub use registry::Metrics;
