//! The state machine, which applies one command after the other.

mod follow;
pub mod level;
pub mod lookups;
pub mod marks;
pub mod state_machine;
