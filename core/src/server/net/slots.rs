//! Guards that count a client connection for as long as it is open.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::api::limits::Share;

/// Adds 1 to a counter of connections until it is dropped.
pub(super) struct CountedConnection {
    counter: Arc<AtomicUsize>,
}

impl CountedConnection {
    pub(super) fn new(counter: &Arc<AtomicUsize>) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self { counter: Arc::clone(counter) }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.counter.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts a connection in the member's total, and holds its charge to the memory budget.
pub(crate) struct ConnectionSlot {
    _counted: CountedConnection,
    /// The charge. It is `None` for a connection beyond the limit of connections, which may only
    /// carry a health probe.
    pub(super) memory: Option<Share>,
}

impl ConnectionSlot {
    /// Counts a connection in `counter`. It is beyond the limit until the caller sets `memory`.
    pub(super) fn count(counter: &Arc<AtomicUsize>) -> Self {
        Self { _counted: CountedConnection::new(counter), memory: None }
    }

    pub(super) fn is_beyond_limit(&self) -> bool {
        self.memory.is_none()
    }
}

/// Counts a connection in the member's total and in its thread's total.
pub(super) struct Slots {
    pub of_member: ConnectionSlot,
    pub of_thread: CountedConnection,
}
