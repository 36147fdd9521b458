//! Checks of the parsed settings: `rules.rs` and `tls.rs` find errors, `advice.rs` and `units.rs`
//! find warnings, and `first_start.rs`, `suspects.rs` and `stores.rs` keep core from starting with
//! the wrong data. `credential.rs` keeps it from serving everyone by accident. `invalid.rs`
//! suppresses findings that follow from an earlier error.

mod addresses;
pub(super) mod advice;
mod advice_cluster;
mod advice_retention;
mod credential;
pub(super) mod first_start;
pub(super) mod invalid;
pub(super) mod rules;
pub(super) mod stores;
pub(super) mod suspects;
mod tls;
pub(super) mod units;
