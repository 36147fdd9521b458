//! Carries out a take-over. `domain/src/standby/` has the rules.
//!
//! `task.rs` serves the operator's requests, and lets any leader continue an attempt. `checks.rs`
//! and `warnings.rs` run before an attempt, `fence.rs` until the cluster accepts writes, and
//! `settle.rs` afterwards. `asking.rs` replaces the last two if the source is metastore. All of
//! them see the source through `members.rs`.

mod asking;
mod checks;
mod fence;
mod members;
mod notes;
mod settle;
mod task;
mod warnings;

pub(super) use task::run;
