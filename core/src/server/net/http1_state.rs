//! The state through which the parts of an HTTP/1 connection communicate: the connection's task and
//! the request handler (`http1.rs`), and the socket (`http1_socket.rs`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use crate::api::Worker;
use crate::api::auth::Remote;
use crate::api::limits::Share;

pub(super) struct Shared {
    pub remote: Arc<Remote>,
    /// The worker of the thread `http`.
    pub http_worker: Arc<Worker>,
    /// Identifies the client's part of the memory budget, to which the buffered bytes of each
    /// response are charged. This share itself remains empty.
    pub response_memory: Arc<Share>,
    /// The worker of the serving thread, once the connection has moved there.
    pub serving_worker: OnceLock<Arc<Worker>>,
    /// Set by the handler while a request for the gateway waits for the move.
    pub wants_to_move: AtomicBool,
    pub request: RequestState,
    /// Set by the socket when other clients need the memory of its receive buffer. The handler then
    /// makes the next response the last.
    pub has_to_close: AtomicBool,
}

/// What the handler tells the socket about the newest request.
#[derive(Default)]
pub(super) struct RequestState {
    /// The request is answered even if the client has closed its sending half, as `nc -N` does.
    /// This is false for the gateway, where that close cancels the call.
    pub answers_after_half_close: AtomicBool,
    /// The handler has not returned.
    pub is_handling: AtomicBool,
    /// The request may have been answered before the end of its body.
    pub has_unread_body: AtomicBool,
}

impl Shared {
    /// Whether the connection has moved to a serving thread.
    pub(super) fn has_moved(&self) -> bool {
        self.serving_worker.get().is_some()
    }

    /// Returns the worker that serves a request. A request for the gateway is pending until the
    /// connection has moved. No waker is needed, because the task on the serving thread polls the
    /// connection when it starts.
    pub(super) fn poll_worker(&self, is_for_gateway: bool) -> Poll<Arc<Worker>> {
        match self.serving_worker.get() {
            Some(worker) => Poll::Ready(Arc::clone(worker)),
            None if is_for_gateway => {
                self.wants_to_move.store(true, Ordering::Relaxed);
                Poll::Pending
            }
            None => Poll::Ready(Arc::clone(&self.http_worker)),
        }
    }
}
