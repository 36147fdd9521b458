//! A serving thread: its state, what all such threads share, and how a request waits for the replica.

pub(super) mod call;
pub mod context;
pub mod header;
pub(super) mod mailbox;
pub mod read_pools;
pub(super) mod read_rounds;
mod settings;
pub mod state;
pub mod waiting;
pub(super) mod watchers;
