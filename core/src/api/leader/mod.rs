//! Calls that any member accepts and the leader carries out.

pub mod candidates;
pub mod client;
pub mod leases;
pub mod members;
pub mod transfers;
