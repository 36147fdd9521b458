//! The running sidecar: its tasks and its log.

pub mod tasks;
pub mod telemetry;

pub use tasks::Start;
