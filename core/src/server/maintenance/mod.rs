//! Background work on the store: flushes, log truncation, and reclaiming disk space.

mod flushes;
mod reclaim;
pub(super) mod stall;
pub(super) mod upkeep;
