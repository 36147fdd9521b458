//! Migrates a data directory of storage format 1 to the format of this program.
//!
//! [`is_due`] and [`migrate`] are the only entry points, and `server/start/` calls them. No other
//! module reads format 1, which `docs/reference/storage-format.md` specifies. `steps.rs` describes
//! the steps of a migration, and the recovery from a crash in each step.

mod databases;
pub mod entries;
pub mod rows;
mod space;
mod steps;

#[cfg(test)]
mod rows_tests;

pub use steps::{is_due, migrate};
