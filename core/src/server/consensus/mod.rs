//! The threads that run the replica: `consensus` steps it, and `apply` takes its long jobs.

mod apply;
mod thread;

pub(super) use thread::{Consensus, start};
