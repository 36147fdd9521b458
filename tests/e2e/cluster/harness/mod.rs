//! What the tests of a cluster share: faults of network and disk, and clients.

pub(crate) mod fake_member;
pub(crate) mod leases;
pub(crate) mod preload;
pub(crate) mod segments;
pub(crate) mod throttle;
pub(crate) mod tripwire;
pub(crate) mod world;
