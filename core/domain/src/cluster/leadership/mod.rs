//! Decides which member should lead (docs/design/leadership.md). Raft's elections do not use these
//! rules.
//!
//! `ranking.rs` orders the voters whenever core chooses the target of a leadership transfer.
//! `voluntary.rs` decides whether a leader that could continue should transfer the leadership
//! anyway, and `backoff.rs` limits how often that happens.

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
