//! The deadlines of leases, their expiry, and the right to renew them, on the leader.

pub(crate) mod expiry;
pub(super) mod keeper;
pub(super) mod right;
