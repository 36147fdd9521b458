//! A disk that another program fills: core raises its alarm, serves what it can, and clears the
//! alarm.
//!
//! Each test has a small loop-mounted ext4 volume, which needs root.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

use metastore_tests::filler;

mod kept_values;
mod pod;
mod writer;

mod capacity;
mod causes;
mod fills;
mod slow_lists;
mod stalled;
