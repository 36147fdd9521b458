//! Point-in-time recovery from an object store. `request` defines the interface, and `run` lists
//! the stored objects. `attempt` chooses a backup and log segments from one listing and passes them
//! to the target, and `download` reads and verifies them.

mod attempt;
mod download;
mod request;
mod run;

pub use request::{Outcome, Restore, Target};
