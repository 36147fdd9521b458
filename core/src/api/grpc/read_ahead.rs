//! Takes the frames of a client's stream from the HTTP/2 library as they arrive, and joins them
//! into larger pieces until the handler reads them.
//!
//! The library keeps about 256 bytes for each unread frame, and closes a connection that has too
//! many. Flow control does not prevent that: a window that fits a large put also fits 300,000
//! requests of a watch or keep-alive stream. The window is released only when the handler takes the
//! bytes, so flow control still bounds the bytes that are queued here.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use h2::FlowControl;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::call_memory::CallMemory;
use super::window::{Http2Body, Next, release};
use crate::api::limits::Share;
use crate::api::status::{self, StaticStatus};

/// Frames are joined into pieces of about this length.
const PIECE_BYTES: usize = 16 << 10;
/// This many unread bytes are covered by the fixed charge of the stream. Only further bytes are
/// charged to the memory budget.
const PREPAID_BYTES: usize = 1 << 10;

/// The body of a request, from which the handler takes the pieces that a separate task has read.
pub struct ReadAhead {
    queue: Arc<Mutex<Queue>>,
    window: FlowControl,
    read_task: AbortHandle,
}

/// The unread bytes. The read task adds them, and the handler takes them.
struct Queue {
    pieces: VecDeque<Vec<u8>>,
    /// The total length of `pieces`.
    bytes: usize,
    /// The part of the memory budget that is charged for the bytes beyond [`PREPAID_BYTES`].
    share: Share,
    /// How the body has ended, or `None` while it is open.
    end: Option<Result<(), StaticStatus>>,
    /// Wakes the handler, if it waits for a piece.
    waker: Option<Waker>,
}

impl ReadAhead {
    /// Spawns the task that reads `body`.
    ///
    /// `share` is charged for bytes while they are queued, and must be an empty share of the kind
    /// `Streams`. If the connection counts against the budget for unauthenticated callers,
    /// `call_memory` is also charged for every byte that arrives.
    pub(super) fn start(
        mut body: Http2Body,
        call_memory: Option<Arc<CallMemory>>,
        share: Share,
    ) -> Self {
        let queue = Queue { pieces: VecDeque::new(), bytes: 0, share, end: None, waker: None };
        let queue = Arc::new(Mutex::new(queue));
        let window = body.stream.flow_control().clone();
        let task_queue = Arc::clone(&queue);
        let reading =
            poll_fn(move |cx| task_queue.lock().fill(&mut body, call_memory.as_deref(), cx));
        Self { queue, window, read_task: tokio::spawn(reading).abort_handle() }
    }

    /// Returns the next piece, and releases its part of the flow-control window.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let mut queue = self.queue.lock();
        if let Some(piece) = queue.pieces.pop_front() {
            queue.bytes -= piece.len();
            let charged = queue.bytes.saturating_sub(PREPAID_BYTES);
            queue.share.resize(charged);
            release(&mut self.window, piece.len());
            return Poll::Ready(Some(Ok(piece.into())));
        }
        let end = queue.end;
        match end {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(error)) => Poll::Ready(Some(Err(error))),
            None => {
                queue.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.queue.lock().end.is_some()
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.read_task.abort();
    }
}

impl Queue {
    /// Queues all frames that have arrived, and wakes the handler. Is ready when the body has
    /// ended.
    fn fill(
        &mut self,
        body: &mut Http2Body,
        call_memory: Option<&CallMemory>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        while self.end.is_none()
            && let Poll::Ready(next) = body.poll_frame(cx)
        {
            match next {
                Some(Ok(frame)) => {
                    if let Err(refusal) = self.push(&frame, call_memory) {
                        self.end = Some(Err(refusal));
                    }
                }
                Some(Err(broken)) => self.end = Some(Err(broken)),
                None => self.end = Some(Ok(())),
            }
            if let Some(waker) = self.waker.take() {
                waker.wake();
            }
        }
        if self.end.is_some() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Charges the share for a queue of `bytes` in total. Returns `false` if memory is lacking.
    fn try_charge(&mut self, bytes: usize) -> bool {
        let uncharged = bytes.saturating_sub(PREPAID_BYTES + self.share.bytes());
        if uncharged == 0 || self.share.grow(uncharged) {
            return true;
        }
        // A queue of up to one piece may exceed the memory limit for all streams together, so that
        // a burst of lease renewals does not end its stream because others have used up the memory.
        bytes <= PIECE_BYTES && self.share.grow_essential(uncharged)
    }

    /// Appends a frame to the last piece if it fits there, and otherwise begins a new piece.
    fn push(&mut self, frame: &[u8], call_memory: Option<&CallMemory>) -> Result<(), StaticStatus> {
        if let Some(call_memory) = call_memory {
            call_memory.charge_received(frame.len())?;
        }
        let bytes = self.bytes + frame.len();
        if !self.try_charge(bytes) {
            return Err(status::TOO_MANY_STREAMS);
        }
        self.bytes = bytes;
        match self.pieces.back_mut().filter(|last| last.len() + frame.len() <= PIECE_BYTES) {
            Some(last) => last.extend_from_slice(frame),
            None => self.pieces.push_back(frame.to_vec()),
        }
        Ok(())
    }
}
