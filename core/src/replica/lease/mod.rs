//! The deadlines of leases and their expiry, on the leader.

pub(crate) mod expiry;
pub(super) mod keeper;
