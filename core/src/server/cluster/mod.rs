//! The life cycle of a member in its cluster: bootstrap, join, consistency checks, repair, and
//! leaving.
//!
//! `join.rs`, `resync.rs` and `repair.rs` decide when a member needs a snapshot, `fetching.rs`
//! fetches it with the help of `transfer.rs`, and `store/snapshot/` installs it. `force.rs`
//! recovers from a lost majority.

pub(super) mod block_check;
pub(super) mod bootstrap;
mod fetching;
pub(super) mod force;
pub(super) mod hash_check;
pub(super) mod join;
pub(super) mod leadership;
pub(super) mod leaving;
mod own_urls;
pub(super) mod publishing;
pub(super) mod relocation;
pub(super) mod repair;
pub(super) mod restored;
pub(super) mod resync;
pub(super) mod root;
mod transfer;
