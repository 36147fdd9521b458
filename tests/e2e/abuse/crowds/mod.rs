//! Thousands of ordinary clients do the same thing at once, at a member with 512 MiB.
//!
//! `table.rs` lists what they do, `client.rs` is one of them, `target.rs` starts and measures the
//! members, and `run.rs` runs the table. `overcommit.rs` tests the largest number of clients, and
//! `pool.rs` connections that have carried long requests before.

mod client;
mod overcommit;
mod pool;
mod run;
mod table;
mod target;
