//! Which member should lead (docs/design/leadership.md). Raft's elections do not use these rules.
//!
//! `ranking.rs` orders the voters for every transfer whose target core chooses. `voluntary.rs`
//! decides whether a leader that could go on transfers the leadership, and `backoff.rs` limits how
//! often that happens.

mod backoff;
mod ranking;
mod voluntary;

#[cfg(test)]
mod ranking_tests;
#[cfg(test)]
mod voluntary_tests;

pub use backoff::{Backoff, LastTransfer};
pub use ranking::{Candidate, Replication, Report, Speed, Voter, majority_round_trip, rank};
pub use voluntary::{Decision, Facts, MINUTE_MS, Obstacle, Policy, Reason, Transfer};
