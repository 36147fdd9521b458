//! The state machine, which applies one command after the other.

pub mod level;
pub mod lookups;
pub mod marks;
pub mod state_machine;
