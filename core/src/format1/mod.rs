//! Migrates a data directory of storage format 1 to the format of this program.
//!
//! [`migrate`] is the only entry, and `server` calls it before anything else reads the directory.
//! No other module knows format 1. `docs/reference/storage-format.md` has its bytes.
//! `steps.rs` has the order of the steps, and what a crash leaves.

mod databases;
pub mod entries;
mod progress;
pub mod rows;
mod space;
mod steps;

#[cfg(test)]
mod rows_tests;

pub use steps::migrate;
