//! Thousands of ordinary clients do the same thing at once, at a member with 512 MiB.
//!
//! `table.rs` lists what they do, `client.rs` is one of them, and `run.rs` watches the member.

mod client;
mod run;
mod table;
