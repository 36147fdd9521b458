//! Calls that any member accepts and the leader carries out.

pub mod client;
pub mod leases;
pub mod members;
