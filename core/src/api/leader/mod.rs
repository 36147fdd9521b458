//! Calls that any member accepts and the leader carries out: lease renewals (`leases.rs`),
//! membership changes (`members.rs`) and leadership transfers (`transfers.rs`). `candidates.rs`
//! collects the reports by which a successor is chosen, and `client.rs` passes the client's
//! identity to the leader.

mod applicants;
pub mod candidates;
pub mod client;
pub mod leases;
mod member_changes;
pub mod members;
pub mod transfers;
