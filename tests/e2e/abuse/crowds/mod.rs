//! Thousands of ordinary clients do the same thing at once, at a member with 512 MiB.
//!
//! `table.rs` lists what they do, `client.rs` is one of them, `target.rs` starts and measures the
//! members, and `run.rs` runs the table. `overcommit.rs` tests the largest number of clients, and
//! `pool.rs` connections that have carried long requests before.
//!
//! Each row runs over gRPC and, if it has a JSON form, through the gateway, with clients that read
//! fast, slowly or not at all. Core and its sockets must stay below 450 MiB, and each client that
//! reads must get everything or `too many requests`. Another client's puts, renewals and probes
//! must succeed, and the budget must be free again afterwards.
//! `core/src/api/limits/memory/tests.rs` tests the budget's rules without load.

mod client;
mod overcommit;
mod pool;
mod run;
mod table;
mod target;
