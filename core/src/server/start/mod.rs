//! Everything that a member does from the start of the process until its data is open.
//!
//! `facts.rs` reads the disk and the settings, `domain/src/cluster/start/` chooses the next step
//! from these facts, and `steps.rs` performs that step. `restores.rs` performs the steps that
//! restore data, and `local_steps.rs` those that need only the disk.
//! `evidence.rs` looks for an earlier store before an empty one is created, and
//! `second_store.rs` afterwards.
//! `explain.rs` and `waits.rs` tell the operator why a start is refused or waits.

mod evidence;
pub(super) mod explain;
mod facts;
mod local_steps;
mod restores;
pub(super) mod second_store;
pub(super) mod steps;
mod waits;
