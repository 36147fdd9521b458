//! Changed settings reach the sidecar and core while they run.

pub mod core_settings;
pub mod reloader;

pub use reloader::{ReadEnvironment, ReloadMetrics, Reloader, Warnings};
