//! Calls that any member accepts and the leader carries out.

pub mod leases;
pub mod members;
