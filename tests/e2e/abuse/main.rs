//! Clients that behave badly: nothing is lost, other clients notice nothing, and memory stays
//! bounded.
//!
//! Like `compat`, these run against another server with `METASTORE_TESTS_ENDPOINT`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it skips"
)]

mod arriving;
mod bursts;
mod connections;
mod crowds;
mod gzip;
mod lease_keys;
mod lists;
mod long_entries;
mod mix;
mod requests;
mod stalls;
mod streams;
mod threads;
mod unauthenticated;
