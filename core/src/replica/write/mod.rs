//! The two ends of a write: the proposal, and the changes that go to the store.

pub(super) mod groups;
pub(super) mod prefetch;
pub(super) mod proposals;
pub mod proposer;
pub(super) mod replay;
pub(super) mod store_writer;
