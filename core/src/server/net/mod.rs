//! The client port, and the threads that serve its connections.

pub(super) mod listener;
pub(super) mod serving;
mod yielding;
