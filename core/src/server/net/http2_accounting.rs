//! Ties a connection of HTTP/2 to the memory budget of the process. Memory is *charged* to the
//! budget when it is counted there, and a [`Share`] represents one such charge.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::Context;
use crate::api::auth::Remote;
use crate::api::limits::{Budget, MemoryKind, STALL_TIMEOUT, Share};

/// How long a stream may be unable to send while the client reads other streams of the connection.
const BUSY_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Charges the memory of a connection, and decides when a stream must give up its memory because it
/// has *stalled*, which means that it is unable to send.
pub(super) struct Accounting {
    pub budget: Arc<Budget>,
    /// A charge of 0 bytes for this client's buffers. It is the template of the actual charges.
    pub buffers: Arc<Share>,
    /// Is called with the number of bytes that h2 may be holding for the connection.
    pub note_buffers: Box<dyn Fn(usize) + Send + Sync>,
    /// Is called with the time for which a stream has stalled. Returns whether the stream must be
    /// reset to free its memory, and if so, records the reset.
    pub confirm_reset: Box<dyn Fn(Duration) -> bool + Send + Sync>,
    /// When a stream of the connection last got the capacity for which it had waited.
    pub last_unblocked: Mutex<Option<Instant>>,
}

impl Accounting {
    /// Creates the accounting for the connection of the client `remote`.
    pub(super) fn new(context: Arc<Context>, remote: Arc<Remote>) -> Arc<Self> {
        let budget = Arc::clone(&context.admission.memory);
        let buffers =
            Arc::new(budget.share(MemoryKind::OutputBuffers, &remote.connection.client.memory));
        let connection_memory = Arc::clone(&remote.memory);
        let note_buffers = Box::new(move |bytes| connection_memory.note_buffers(bytes));
        let confirm_reset = Box::new(move |stalled| {
            let must_reset = remote.must_be_reset(&context.admission.memory, stalled);
            if must_reset {
                context.telemetry.note_stall(remote.connection.address);
            }
            must_reset
        });
        Arc::new(Self {
            budget,
            buffers,
            note_buffers,
            confirm_reset,
            last_unblocked: Mutex::new(None),
        })
    }

    /// Decides whether to reset a stream that has been unable to send for the time `stalled`.
    ///
    /// h2 does not report whether a stream waits for its own window or for its turn on the
    /// connection. If another stream was unblocked recently, the latter is likely, and the longer
    /// timeout applies.
    pub(super) fn decide_reset(&self, stalled: Duration) -> bool {
        let is_busy = self.last_unblocked.lock().is_some_and(|at| at.elapsed() < STALL_TIMEOUT);
        let timeout = if is_busy { BUSY_STALL_TIMEOUT } else { STALL_TIMEOUT };
        stalled >= timeout && (self.confirm_reset)(stalled)
    }
}
