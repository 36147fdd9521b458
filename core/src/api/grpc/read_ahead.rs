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
const UNCOUNTED_BYTES: usize = 1 << 10;

pub struct ReadAhead {
    queue: Arc<Mutex<Queue>>,
    window: FlowControl,
    reader: AbortHandle,
}

struct Queue {
    pieces: VecDeque<Vec<u8>>,
    bytes: usize,
    share: Share,
    /// How the body has ended, or `None` while it is open.
    end: Option<Result<(), StaticStatus>>,
    handler: Option<Waker>,
}

impl ReadAhead {
    /// Spawns the task that reads `stream`. `share` is charged for the queued bytes, and must be an
    /// empty share of the kind `Streams`.
    pub(super) fn start(
        mut stream: Http2Body,
        memory: Option<Arc<CallMemory>>,
        share: Share,
    ) -> Self {
        let queue = Queue { pieces: VecDeque::new(), bytes: 0, share, end: None, handler: None };
        let queue = Arc::new(Mutex::new(queue));
        let window = stream.stream.flow_control().clone();
        let filled = Arc::clone(&queue);
        let reading = poll_fn(move |cx| filled.lock().fill(&mut stream, memory.as_deref(), cx));
        Self { queue, window, reader: tokio::spawn(reading).abort_handle() }
    }

    /// Returns the next piece, and releases its part of the flow-control window.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let mut queue = self.queue.lock();
        if let Some(piece) = queue.pieces.pop_front() {
            queue.bytes -= piece.len();
            let counted = queue.bytes.saturating_sub(UNCOUNTED_BYTES);
            queue.share.resize(counted);
            release(&mut self.window, piece.len());
            return Poll::Ready(Some(Ok(piece.into())));
        }
        let Some(end) = queue.end else {
            queue.handler = Some(cx.waker().clone());
            return Poll::Pending;
        };
        match end {
            Ok(()) => Poll::Ready(None),
            Err(error) => Poll::Ready(Some(Err(error))),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.queue.lock().end.is_some()
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Queue {
    /// Queues all frames that have arrived, and wakes the handler. Is ready when the body has
    /// ended.
    fn fill(
        &mut self,
        stream: &mut Http2Body,
        memory: Option<&CallMemory>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        while self.end.is_none()
            && let Poll::Ready(next) = stream.poll_frame(cx)
        {
            match next {
                Some(Ok(frame)) => {
                    if let Err(refusal) = self.push(&frame, memory) {
                        self.end = Some(Err(refusal));
                    }
                }
                Some(Err(broken)) => self.end = Some(Err(broken)),
                None => self.end = Some(Ok(())),
            }
            if let Some(handler) = self.handler.take() {
                handler.wake();
            }
        }
        if self.end.is_some() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn push(&mut self, frame: &[u8], memory: Option<&CallMemory>) -> Result<(), StaticStatus> {
        if let Some(memory) = memory {
            memory.charge_received(frame.len())?;
        }
        let bytes = self.bytes + frame.len();
        let missing = bytes.saturating_sub(UNCOUNTED_BYTES + self.share.bytes());
        // Up to one piece may exceed the cap on all streams, so that a burst of lease renewals does
        // not end its stream because other streams have used up the memory.
        let fits = missing == 0
            || self.share.grow(missing)
            || (bytes <= PIECE_BYTES && self.share.grow_essential(missing));
        if !fits {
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
