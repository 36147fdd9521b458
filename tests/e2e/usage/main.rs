//! The usage by prefix of a running store, its quotas, `inspect` and `undo`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod allowance;
mod deletions;
mod events;
mod harness;
mod inspect;
mod names;
mod quotas;
mod running;
mod undo;
mod undo_check;
