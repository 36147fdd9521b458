//! The backups of one cluster id. `step.rs` lists the object store, starts backups, and calls the
//! other parts: `log.rs` stores the log, and `report.rs` informs the page.

mod log;
mod report;
mod state;
mod step;

pub use state::{Next, Task, Urgency};
