//! A worker is a thread that serves client connections. This folder contains the state of one
//! worker (`state.rs`), the context that all workers share (`context.rs`), a worker's watchers
//! (`watchers/`), and the code with which a request waits for the replica.

pub(super) mod call;
pub mod context;
mod dismissal;
pub mod header;
pub mod level_check;
pub(super) mod mailbox;
pub(super) mod queues;
mod quotas;
pub mod read_pools;
mod read_probe;
pub(super) mod read_rounds;
pub mod readiness;
pub(super) mod request_timeout;
mod settings;
mod single_flight;
pub mod state;
mod token_renewal;
pub mod waiting;
pub(super) mod watchers;
