//! The threads that run the replica: `consensus` steps it, `apply` takes its long jobs, and
//! `prefetch` reads their rows.

mod apply;
mod prefetch;
mod thread;

pub(super) use thread::{Consensus, start};
