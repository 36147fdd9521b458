//! How a member bootstraps, joins, repairs itself from and leaves its cluster.

pub(super) mod block_check;
pub(super) mod bootstrap;
pub(super) mod duplicate;
pub(super) mod force;
pub(super) mod hash_check;
mod join;
pub(super) mod leaving;
pub(super) mod publishing;
pub(super) mod repair;
pub(super) mod resync;
mod transfer;
