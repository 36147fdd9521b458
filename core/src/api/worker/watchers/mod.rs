//! The watchers of one serving thread, and how events reach their streams.

mod encode;
mod long;
pub(crate) mod outbox;
pub(crate) mod watching;
