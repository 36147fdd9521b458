//! A worker is a thread that serves client connections. This folder contains the state of one
//! worker (`state.rs`), the context that all workers share (`context.rs`), a worker's watchers
//! (`watchers/`), and the code with which a request waits for the replica (`proposals.rs`,
//! `linearize.rs`).

pub(super) mod call;
mod connectivity;
pub mod context;
mod disk_space;
mod dismissal;
pub mod header;
pub mod level_check;
mod linearize;
pub(super) mod mailbox;
mod periodic;
mod proposal_permits;
pub mod proposals;
pub(super) mod queues;
mod quotas;
pub mod read_pools;
mod read_probe;
pub(super) mod read_rounds;
pub mod readiness;
pub(super) mod reclaim;
mod reporting;
pub(super) mod request_timeout;
mod settings;
mod single_flight;
pub mod state;
mod state_limits;
mod token_renewal;
mod waiting;
pub(super) mod watchers;
