//! Harness for tests against the real binaries.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a harness fails by panicking, and says what it skips"
)]

pub mod backups;
pub mod bucket;
pub mod checkers;
pub mod checkout;
pub mod client;
pub mod cluster;
pub mod data;
pub mod etcd;
pub mod eventually;
pub mod fake_core;
pub mod filler;
pub mod history;
pub mod load;
pub mod lock;
pub mod member;
pub mod model;
pub mod operator;
pub mod pki;
pub mod relay;
pub mod rounds;
pub mod seed;
pub mod skip;
pub mod store;
mod suite;
pub mod volume;
