//! Checks of the parsed settings: `rules.rs` and `tls.rs` find errors, `advice.rs` and `units.rs`
//! find warnings, and `first_start.rs`, `suspects.rs` and `stores.rs` keep core from starting with
//! the wrong data.

mod addresses;
pub(super) mod advice;
pub(super) mod first_start;
pub(super) mod rules;
pub(super) mod stores;
pub(super) mod suspects;
mod tls;
pub(super) mod units;
