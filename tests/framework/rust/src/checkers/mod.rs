//! Checkers for the simulation and for real members: one property in each file.
//!
//! The checkers compare what clients see with the [`model`](crate::model). The simulation gives
//! them the log of commands. For real members, [`clients`] reconstructs the log from watch events.

pub mod clients;
pub mod finding;
pub mod leases;
pub mod reads;
pub mod watches;
