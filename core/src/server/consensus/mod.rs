//! The threads that run the replica. `consensus` drives Raft, `apply` applies groups of committed
//! entries in the background, and `prefetch` reads the rows for the next group in advance.

mod apply;
mod prefetch;
mod thread;

pub(super) use thread::{Consensus, start};
