//! The log of a serving core: its format and level (`setup`, `etcd_json`), and where its lines go
//! (`start`, `outputs`, `queue`, `file`).

mod etcd_json;
mod file;
pub(crate) mod outputs;
mod queue;
mod setup;
pub(crate) mod start;

pub(crate) use queue::dropped_lines;
pub(crate) use setup::{init, init_for_command, set_level};
