//! Rules over the parsed settings: errors, warnings, and guards against starting on the wrong
//! store.

pub(super) mod advice;
pub(super) mod first_start;
pub(super) mod rules;
pub(super) mod stores;
pub(super) mod suspects;
mod tls;
pub(super) mod units;
