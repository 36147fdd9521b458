//! Limits of rates, fairness with and without them, what is recorded of calls, and the limits on
//! the state in memory. Each client has an address of its own in 127.0.0.0/8.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod batches;
mod costs;
mod crowd;
mod distance;
mod fairness;
mod memory;
mod overload;
mod rates;
mod records;
mod settings;
mod state;
