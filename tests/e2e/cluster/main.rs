//! Several real members: they find each other, replicate, and survive what happens to a minority of
//! them.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod changes;
mod data;
mod faults;
mod first_start;
mod harness;
mod ids;
mod incidents;
mod leadership;
mod log;
mod long_delete;
mod network;
mod pods;
mod processes;
mod random;
mod readiness;
mod renewals;
mod slow_disks;
mod slow_reads;
mod slow_syncs;
mod stalled_disks;
mod stepping_aside;
mod upgrade;
