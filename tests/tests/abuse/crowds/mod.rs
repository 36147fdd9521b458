//! Thousands of ordinary clients do the same thing at once, at a member with 512 MiB.
//!
//! `table.rs` lists what they do, `client.rs` is one of them, `target.rs` starts and measures the
//! members, and `run.rs` runs the table. `overcommit.rs` tests the largest number of clients.

mod client;
mod overcommit;
mod run;
mod table;
mod target;
