//! The beginning and the end of a write. `proposer.rs`, `proposals.rs` and `forwarded_proposals.rs`
//! handle a command until it is in the Raft log. The other files apply committed entries to the
//! store.

pub(super) mod backlog;
pub(super) mod forwarded_proposals;
pub(super) mod groups;
pub(super) mod prefetch;
pub(super) mod proposals;
pub mod proposer;
pub(super) mod replay;
mod reported_reads;
pub(super) mod store_writer;
