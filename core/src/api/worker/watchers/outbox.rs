//! The responses that wait to be sent on one stream, bounded in bytes.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};

use futures_util::Stream;
use metastore_domain::watch::StreamId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;

use crate::api::wire::response::EncodedResponse;
use crate::replica::read::watch_hub::PASS;

/// An outbox with this many bytes takes no more events. An outbox with fewer takes one more message
/// of any length.
const BYTES_MAX: usize = PASS.bytes;

/// The sending end of the queue, which watchers fill. [`Drain`] is the receiving end.
#[derive(Debug)]
pub(crate) struct Outbox {
    inner: Mutex<Inner>,
    drained: Notify,
    /// The highest revision in a header so far. Only the thread of the stream's worker uses it.
    revision: AtomicI64,
    /// The events in all outboxes of the worker.
    pending_events: Arc<AtomicI64>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Each response with the number of its events.
    queue: VecDeque<(EncodedResponse, i64)>,
    bytes: usize,
    waker: Option<Waker>,
    end: Option<Option<Status>>,
}

impl Outbox {
    pub(super) fn new(pending_events: Arc<AtomicI64>) -> Self {
        let (inner, drained, revision) = Default::default();
        Self { inner, drained, revision, pending_events }
    }

    /// The highest revision in a header so far.
    pub(super) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// The revision for the header of the next response: `revision`, unless an earlier header had a
    /// higher one.
    pub(crate) fn header_revision(&self, revision: i64) -> i64 {
        let revision = revision.max(self.revision());
        self.revision.store(revision, Ordering::Relaxed);
        revision
    }

    /// No other outbox has this id while this one exists.
    pub(crate) fn id(self: &Arc<Self>) -> StreamId {
        StreamId(Arc::as_ptr(self).addr())
    }

    /// Whether the outbox takes events.
    pub(crate) fn has_space(&self) -> bool {
        self.inner.lock().bytes < BYTES_MAX
    }

    /// Whether the outbox would still take events with `bytes` more.
    pub(super) fn has_space_after(&self, bytes: usize) -> bool {
        self.inner.lock().bytes + bytes < BYTES_MAX
    }

    /// Waits until the outbox has space. The stream's next request is read after that, so a client
    /// that does not read cannot fill the outbox with responses.
    pub(crate) async fn wait_for_space(&self) {
        while !self.has_space() {
            self.drained.notified().await;
        }
    }

    /// Queues a response without events.
    pub(crate) fn push(&self, response: EncodedResponse) {
        self.push_events(response, 0);
    }

    pub(super) fn push_events(&self, response: EncodedResponse, events: usize) {
        let events = i64::try_from(events).unwrap_or_default();
        let mut inner = self.inner.lock();
        // Other watchers would keep a stream from ever reaching its end.
        if inner.end.is_some() {
            return;
        }
        inner.bytes += response.held_len();
        inner.queue.push_back((response, events));
        self.pending_events.fetch_add(events, Ordering::Relaxed);
        if let Some(waker) = inner.waker.take() {
            waker.wake();
        }
    }

    /// Ends the stream after the responses that wait, with an error if there is one.
    pub(crate) fn end(&self, error: Option<Status>) {
        let mut inner = self.inner.lock();
        inner.end.get_or_insert(error);
        if let Some(waker) = inner.waker.take() {
            waker.wake();
        }
    }
}

/// The responses in the order in which they are sent. Calls `on_space` when a full outbox has space
/// again, and `on_end` when the stream has ended.
pub(crate) struct Drain {
    outbox: Arc<Outbox>,
    on_space: Box<dyn Fn() + Send>,
    on_end: Box<dyn Fn() + Send>,
}

impl Drain {
    pub(crate) fn new(
        outbox: Arc<Outbox>,
        on_space: Box<dyn Fn() + Send>,
        on_end: Box<dyn Fn() + Send>,
    ) -> Self {
        Self { outbox, on_space, on_end }
    }
}

impl Stream for Drain {
    type Item = Result<EncodedResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut inner = self.outbox.inner.lock();
        if let Some((response, events)) = inner.queue.pop_front() {
            self.outbox.pending_events.fetch_sub(events, Ordering::Relaxed);
            let was_full = inner.bytes >= BYTES_MAX;
            inner.bytes -= response.held_len();
            let has_space = was_full && inner.bytes < BYTES_MAX;
            drop(inner);
            if has_space {
                self.outbox.drained.notify_one();
                (self.on_space)();
            }
            return Poll::Ready(Some(Ok(response)));
        }
        match &mut inner.end {
            Some(error) => Poll::Ready(error.take().map(Err)),
            None => {
                inner.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        self.outbox.end(None);
        let unsent = std::mem::take(&mut self.outbox.inner.lock().queue);
        let events: i64 = unsent.iter().map(|(_, events)| events).sum();
        self.outbox.pending_events.fetch_sub(events, Ordering::Relaxed);
        (self.on_end)();
    }
}
