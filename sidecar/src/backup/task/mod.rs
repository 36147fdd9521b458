//! The task that stores the backups and the log of one cluster. `step.rs` lists the object store,
//! starts backups, and calls the other parts: `log.rs` stores the log, and `report.rs` publishes
//! the state. `state.rs` contains what the task remembers between steps.

mod log;
mod report;
mod state;
mod step;

pub use state::{Next, Task, Urgency};
