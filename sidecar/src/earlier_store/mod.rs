//! Keeps a member that has lost its volume from creating an empty store.
//!
//! ```text
//!  the chart's record, backups ──► search ──► Evidence ──► policy ──► core (FirstStart)
//! ```
//!
//! While core has a cluster, `task.rs` keeps the record current instead.
//! `docs/design/replication.md#a-lost-volume` explains the design.

mod policy;
mod search;
mod task;

pub use task::EarlierStoreWatch;
