//! `metastore-core undo`: returns the keys with a prefix in a running store to an earlier state.
//!
//! `command.rs` compares the keys of the earlier state with the present keys. The resulting writes
//! are kept in a file (`plan.rs`), because the history may be compacted before the last write is
//! sent. `write.rs` sends them, and then checks that the restored keys are not deleted again.
//! `running.rs` contains the calls to core, `source.rs` opens backups and snapshots, and
//! `report.rs` formats the output.
//!
//! With `--list`, `list.rs` finds the deletions instead, and `listing.rs` formats the output.

mod arguments;
mod command;
mod list;
mod listing;
mod pairs;
mod plan;
mod report;
mod running;
mod source;
mod write;

pub(crate) use arguments::Undo;
