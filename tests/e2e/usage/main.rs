//! The usage by prefix of a running store, its quotas, `inspect` and `undo`.
//!
//! The usage must agree with a full list, and `inspect` with `etcdutl`. The tests also cover
//! hostile keys, the names that open ports show, nested quotas and their allowance, and the page's
//! banner and events. `undo` finds its deletes in the history, in a snapshot and in the stored log.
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
