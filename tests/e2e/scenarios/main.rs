//! The responses of all probes in each situation. `responses.md` has the table, and each row is a
//! test.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and prints its row"
)]

mod fake_core;
mod real;
mod table;
mod under_load;
