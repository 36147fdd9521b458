//! Backups through the real programs: the sidecar stores them, and core restores and verifies them.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it has measured"
)]

mod admin;
mod damage;
mod detours;
mod encryption;
mod harness;
mod manual;
mod moments;
mod outage;
mod round_trip;
mod stores;
