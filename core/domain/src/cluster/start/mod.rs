//! What a start does before the data is open.
//!
//! [`next`] returns one [`StartStep`] for the [`Facts`]: the contents of the data directory, the
//! settings, and what this process has learnt. `server/start/` performs the step, reads the
//! directory again, and asks for the next one. A start after a crash is therefore no special case.
//! `walk_tests.rs` visits every reachable state. `docs/design/replication.md#the-start` has the
//! reasons.

mod effects;
mod facts;
mod rules;
mod step;
#[cfg(test)]
mod walk_tests;

pub use facts::{Data, Disk, Facts, Known, Listed, Pod, Rejoin, Request, ToPromote, Wishes};
pub use rules::next;
pub use step::{Refusal, StartStep, Wait};
