//! The build compiles no more than it must (docs/design/build.md).
//!
//! Each suite builds alone, with the features of the whole workspace. A second checkout reuses the
//! dependencies, and never the programs. No test falls between the tiers, and their summaries name
//! each failure.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod checkouts;
mod command;
mod packages;
mod rocksdb;
mod steps;
mod tiers;
