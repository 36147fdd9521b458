//! Stores backups and the log in an object store (`docs/design/backups.md`).
//!
//! ```text
//!  task ──► head (what is stored) ──► policy (who acts) ─┬─► shipper: the log
//!                                                        └─► make: a backup, then retention
//! ```
//!
//! Everything here blocks, on threads of its own. So neither a slow object store nor hashing and
//! encryption delay a probe.

mod context;
pub mod head;
pub mod make;
pub mod member;
mod metrics;
pub mod policy;
mod scheduled;
mod shipper;
pub mod state;
mod task;
mod threads;

pub use metrics::BackupMetrics;
pub use state::BackupState;
pub use threads::Backups;
