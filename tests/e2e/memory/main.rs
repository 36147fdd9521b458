//! A member can apply, restart with, back up and send whatever the cluster has accepted, within its
//! memory limit.
//!
//! `inputs` contains the most expensive entries and states. `clusters` gives each to three members,
//! `crashes` kills a member during each entry, and `upgrade` exchanges their data with the last
//! release. `limit` checks that core finds its limit, and `freed` that it returns freed memory.
//!
//! `METASTORE_TESTS_SCALE` multiplies the sizes of the inputs.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod clusters;
mod container;
mod crashes;
mod freed;
mod inputs;
mod limit;
mod mixed_keys;
mod upgrade;
