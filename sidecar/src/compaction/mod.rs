//! Compacts history: `proto/settings/src/compaction.rs` decides up to which revision, and
//! [`scheduler`] decides when.

pub mod metrics;
pub mod scheduler;
pub mod stand_in;
pub mod state;

pub use metrics::CompactionMetrics;
pub use scheduler::Scheduler;
pub use state::{CompactionState, Run};
pub use state::{Outcome, Skip};
