//! `metastore-core undo`: puts a prefix of a running store back to an earlier state.
//!
//! `command.rs` merges the keys of that state with the present ones. The writes wait in a file
//! (`plan.rs`), because the history may be compacted before `write.rs` has sent the last of them.
//! `write.rs` then checks that they stay. `running.rs` has the calls to core, `source.rs` opens
//! other sources, and `report.rs` has the output.
//!
//! With `--list`, `list.rs` finds the deletions instead, and `listing.rs` has the output.

mod arguments;
mod command;
mod list;
mod listing;
mod plan;
mod report;
mod running;
mod source;
mod write;

pub(crate) use arguments::Undo;
