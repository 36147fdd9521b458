//! Carries out a take-over, in which a running standby (a live copy of another cluster) becomes
//! writable in place of its source. `domain/src/standby/` contains the rules.
//!
//! `task.rs` serves the operator's requests, and lets a new leader continue an interrupted attempt.
//! `checks.rs` and `warnings.rs` run before an attempt. If the source is etcd, `fence.rs` makes it
//! unwritable, and `settle.rs` finishes the attempt once this cluster accepts writes. If the source
//! is metastore, `asking.rs` asks it to hand over instead. All of them reach the source through
//! `members.rs`, and `notes.rs` records their progress.

mod asking;
mod checks;
mod fence;
mod members;
mod notes;
mod settle;
mod task;
mod warnings;

pub(super) use task::run;
