//! Applies changed settings to the sidecar and to core without a restart.

pub mod core_settings;
pub mod reloader;

pub use reloader::{ReadEnvironment, ReloadMetrics, Reloader, Warnings};
