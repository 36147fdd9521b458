//! The task that stores the backups and the log of one cluster. `step.rs` lists the object store,
//! and calls the other parts: `backup.rs` starts backups, `log.rs` stores the log, and `report.rs`
//! publishes the state. `state.rs` contains what the task remembers between steps.

mod backup;
mod log;
mod report;
mod state;
mod step;

pub use state::{Next, Task, Urgency};
