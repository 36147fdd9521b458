//! Decides what a starting member does before it opens its data.
//!
//! [`next`] returns one [`StartStep`] for the [`Facts`]: the contents of the data directory, the
//! settings, and what this process has learned. `server/start/` performs the step, reads the
//! directory again, and asks for the next step. A start after a crash is therefore no special case.
//! `walk_tests.rs` visits every reachable state, and `docs/design/replication.md#the-start`
//! explains the design.

mod effects;
mod facts;
mod no_data;
mod rules;
mod step;
#[cfg(test)]
mod walk_tests;

pub use facts::{
    Data, Disk, Facts, Listed, Pod, RecoveryRequest, Rejoin, StartOptions, StartProgress, ToPromote,
};
pub use rules::next;
pub use step::{Refusal, StartStep, Wait};
