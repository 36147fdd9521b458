//! The rules of locks and elections (docs/design/requests.md#locks-and-elections).
//!
//! Every key below `name/` is in the queue of that name, and the oldest key holds the lock or
//! leads. `queue.rs` maintains that order, `mirror.rs` keeps a queue current from events, and
//! `commands.rs` builds the keys and the transactions that change a queue.

pub mod commands;
mod mirror;
mod queue;

pub use mirror::{Mirror, News};
pub use queue::{Place, Queue};
