//! The data directories that released commits have written (`tests/released`) open in this version.
//!
//! Users and tokens stay valid, standbys go on following, and clusters keep their roles after a
//! take-over.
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
