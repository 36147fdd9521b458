//! `metastore-core undo`: puts a prefix of a running store back to an earlier state.
//!
//! `compare.rs` merges the keys of that state with the present ones. The writes wait in a file
//! (`plan.rs`), because the history may be compacted before `write.rs` has sent the last of them.
//! `running.rs` has the calls to core, and `report.rs` the output.

mod arguments;
mod command;
mod compare;
mod plan;
mod report;
mod running;
mod write;

pub(crate) use arguments::Undo;
