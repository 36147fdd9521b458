//! Background work: flushes and log truncation (`upkeep.rs`, `flushes.rs`), reclaiming disk space
//! (`reclaim_plan.rs`, `reclaim.rs`), reacting to a larger quota (`quota.rs`), detecting a stalled
//! RocksDB (`stall.rs`), measuring usage by prefix (`usage.rs`), exporting traces (`traces.rs`),
//! and warming the page cache (`warm.rs`).

mod flushes;
pub(super) mod quota;
mod quota_scans;
mod reclaim;
mod reclaim_plan;
pub(super) mod stall;
pub(super) mod traces;
pub(super) mod upkeep;
pub(super) mod usage;
pub(super) mod warm;
