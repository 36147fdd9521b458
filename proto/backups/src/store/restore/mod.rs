//! Point-in-time recovery from an object store. `request` defines the interface, and `run` lists
//! the stored objects. `attempt` chooses a backup and log segments from one listing, `replay`
//! passes them to the target, and `download` reads and verifies them. `warnings` comments on the
//! result.

mod attempt;
mod download;
mod replay;
mod request;
mod run;
mod warnings;

pub use request::{Outcome, Restore, Target};
