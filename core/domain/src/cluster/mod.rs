//! The rules of running a cluster: how members start, bootstrap, join and stop, which processes
//! they accept as peers, and which member should lead.

pub mod admission;
pub mod bootstrap;
pub mod disks;
pub mod leadership;
pub mod links;
pub mod member;
pub mod membership;
pub mod rollout;
pub mod siblings;
pub mod stall;
pub mod start;
pub mod stopping;
pub mod sustained;
