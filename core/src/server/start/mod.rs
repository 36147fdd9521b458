//! The start, up to the open data. `facts.rs` reads the disk and the settings into a value,
//! `domain/src/cluster/start/` decides, and `steps.rs` performs each step, with `restores.rs`.
//! `explain.rs` and `waits.rs` contain what an operator reads about it.

pub(super) mod explain;
mod facts;
mod restores;
pub(super) mod steps;
mod waits;
