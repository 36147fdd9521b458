//! The running sidecar: its tasks, its grace period and its log.

mod grace;
pub mod tasks;
pub mod telemetry;

pub use tasks::Start;
