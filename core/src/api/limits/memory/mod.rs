//! The budget for all memory that clients make core hold (docs/design/memory.md).
//!
//! `rules.rs` decides what fits, `budget.rs` counts the bytes, and `queue.rs` orders the calls that
//! wait. `stall.rs` decides when a client that makes no progress loses its memory.

mod budget;
mod guard;
mod queue;
mod rules;
mod stall;
#[cfg(test)]
mod tests;

pub use budget::{Budget, Holdings, Share};
pub use guard::guarded;
pub use queue::Turn;
pub use rules::{
    CALL_BYTES, MemoryKind, Overcommit, RECEIVE_BUFFER_BYTES, SMALL_MESSAGE_BYTES, Supply,
    connection_bytes,
};
pub use stall::{STALL_TIMEOUT, StallTimer};
