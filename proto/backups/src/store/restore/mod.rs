//! Restores a moment. `run` lists the objects, `attempt` follows the plans of one listing, and
//! `download` reads and verifies.

mod attempt;
mod download;
mod request;
mod run;

pub use request::{Outcome, Restore, Target};
