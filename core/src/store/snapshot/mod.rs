//! Makes, lists, verifies and installs a snapshot: the store's files at one applied index.
//!
//! A [`Checkpoint`] is the source of a snapshot, and [`Incoming`] is its destination. All functions
//! here block, and none of them uses the network or the raft log. Members send snapshots in
//! `api/peer/snapshot.rs`, and fetch them in `server/cluster/transfer.rs`.

mod checkpoint;
pub mod entry_revisions;
mod frozen;
mod hidden;
mod incoming;
pub mod origin;
pub mod tables;
mod unfinished;

pub use checkpoint::Checkpoint;
pub use frozen::Summary;
pub use frozen::{Frozen, flushed_revision, was_standby};
pub use incoming::Incoming;
pub use unfinished::{has_unfinished_change, undo_unfinished_change};
