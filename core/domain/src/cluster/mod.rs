//! The members of a cluster: their start, the bootstrap, and the allowed changes of membership.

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
