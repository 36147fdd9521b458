//! The build compiles no more than it must (docs/design/build.md).
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod checkouts;
mod command;
mod packages;
mod rocksdb;
mod steps;
mod tiers;
