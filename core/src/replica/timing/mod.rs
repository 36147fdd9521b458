//! The store's steady time, and how long the stages of a write took.

pub(super) mod replication_times;
pub(super) mod steady_time;
pub(super) mod write_times;
