//! Memory, files and requests follow the live data, and not the past of a store.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it has measured"
)]

mod leases;
mod long_log;
mod manifest;
mod state;
mod tables;
mod years;

/// The chart's memory limits.
const CORE_MIB: u64 = 512;
const SIDECAR_MIB: u64 = 128;
