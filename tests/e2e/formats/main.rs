//! The data directories that released commits have written (`tests/released`) open in this version.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod compression;
mod keep;
mod kept;
mod migration;
mod opening;
mod responses;
mod standby;
mod users;
mod workload;
