//! The store's steady time, and how long the stages of a write took.

pub(super) mod stages;
pub(super) mod steady_time;
