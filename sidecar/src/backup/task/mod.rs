//! The backups of one cluster id. `step.rs` lists the object store, and calls the other parts:
//! `log.rs` stores the log, `step.rs` starts backups, and `report.rs` informs the page.

mod log;
mod report;
mod state;
mod step;

pub use state::{Next, Task, Urgency};
