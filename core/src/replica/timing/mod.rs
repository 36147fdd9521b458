//! Measures time for the replica: `steady_time.rs` is the store's own clock, which is independent
//! of the wall clock, and `stages.rs` records how long each stage of a write took.

pub(super) mod stages;
pub(super) mod steady_time;
