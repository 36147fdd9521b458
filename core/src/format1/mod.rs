//! Migrates a data directory of storage format 1 to the format of this program.
//!
//! [`is_due`] and [`migrate`] are the only entries, and `server/start/` calls them.
//! No other module knows format 1. `docs/reference/storage-format.md` has its bytes.
//! `steps.rs` has the order of the steps, and what a crash leaves.

mod databases;
pub mod entries;
pub mod rows;
mod space;
mod steps;

#[cfg(test)]
mod rows_tests;

pub use steps::{is_due, migrate};
