//! `metastore-core take-over`: makes a running standby, which is a live copy of another cluster
//! (its source), writable in place of that source. The running core carries out the take-over. The
//! command saves the source's snapshot and members first, and reports the progress.

mod command;
mod save;
mod text;

pub(crate) use command::TakeOver;
