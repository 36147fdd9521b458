//! The rules of locks and elections (docs/design/requests.md#locks-and-elections).
//!
//! Every key below `name/` is in the queue of that name, and the oldest one holds the lock or
//! leads. `queue.rs` has that order, `mirror.rs` keeps it current from events, and `commands.rs`
//! has the keys and the transactions that change a queue.

pub mod commands;
mod mirror;
mod queue;

pub use mirror::{Mirror, News};
pub use queue::{Place, Queue};
