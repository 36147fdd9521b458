//! The beginning and the end of a write. `proposer.rs` and `proposals.rs` handle a command until it
//! is in the Raft log. The other files apply committed entries to the store.

pub(super) mod groups;
pub(super) mod prefetch;
pub(super) mod proposals;
pub mod proposer;
pub(super) mod replay;
pub(super) mod store_writer;
