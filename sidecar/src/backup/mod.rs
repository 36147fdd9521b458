//! Stores backups and the log in an object store (`docs/design/backups.md`).
//!
//! ```text
//!  task ──► timelines (what is stored) ──► policy (who acts) ─┬─► shipper: the log
//!                                                             └─► make: a backup, then retention
//! ```
//!
//! All calls in this module block, and run on dedicated threads, so that a slow object store,
//! hashing and encryption cannot delay a probe. Only `threads.rs`, `log_keeper.rs`, `spawn.rs` and
//! `socket.rs` use real threads, clocks and connections, so `sidecar/tests/backup_simulation` can
//! simulate the rest.

mod context;
pub mod head;
mod log_keeper;
pub mod make;
pub mod member;
mod metrics;
pub mod policy;
mod relation;
mod scheduled;
mod shipper;
pub mod socket;
mod spawn;
pub mod state;
mod stop;
mod task;
mod threads;
mod timelines;

pub use context::{Context, Reporter, RetentionGate};
pub use metrics::BackupMetrics;
pub use scheduled::Backup;
pub use state::BackupState;
pub use task::{Next, Task, Urgency};
pub use threads::Backups;
