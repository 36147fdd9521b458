//! The *outbox* of a watch stream: the queue of responses that wait to be sent, bounded in bytes.
//!
//! Watchers fill the [`Outbox`], and the [`Drain`] empties it as the client reads. If the outbox is
//! full, the stream's watchers lag, and later read their events from the store.
//!
//! An outbox counts bytes for two purposes:
//!
//! * Its *unsent bytes* decide whether it is full. Their limit falls with the [`Supply`], which
//!   says how much of the member's memory for events is free.
//! * Its *unshared memory* is charged to the member's memory budget. This excludes the encoded
//!   events, which the outboxes of all their watchers share.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Waker, ready};

use futures_util::Stream;
use metastore_domain::watch::{OVERHEAD_BYTES, StreamId};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::Limit;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;

use super::chunk::Chunk;
use super::encode;
use crate::api::limits::{Share, Supply};
use crate::api::wire::response::EncodedResponse;
use crate::api::wire::response_body::ResponseStream;
use crate::replica::read::watch_hub::PASS;

/// The limit on unsent bytes when memory is ample. It is the amount that is read from the store for
/// lagging watchers at a time ([`PASS`]).
///
/// The limit is checked before each delivery of events, so an outbox can exceed it by one delivery.
/// A delivery contains up to this many bytes, plus the rest of its last revision.
pub(super) fn bytes_max() -> usize {
    Limit::WatchBufferBytes.or(PASS.bytes)
}

/// The limit on unsent bytes at this supply of memory. It is at most [`bytes_max`].
pub(super) fn bytes_max_at(supply: Supply) -> usize {
    let affordable =
        if supply == Supply::Exhausted { EXHAUSTED_BYTES } else { supply.part_bytes() };
    bytes_max().min(affordable)
}

/// The limit when memory is exhausted. A stream then still accepts a few events that are short, or
/// that are already encoded for other streams.
const EXHAUSTED_BYTES: usize = 4 << 10;
/// The response that is being sent counts as at most this many unsent bytes, which is the limit
/// when memory is scarce. A long response then fills the outbox by itself, so that no second one is
/// queued behind it. With more memory, it leaves space for further events.
const SENDING_BYTES_MAX: usize = Supply::Scarce.part_bytes();
/// The memory of the queue is charged to the budget in multiples of this size, rounded down. The
/// remainder is covered by the memory that is reserved for the stream itself.
const CHARGE_STEP: usize = 2 << 10;
/// An empty queue keeps memory for this many entries.
const IDLE_CAPACITY: usize = 16;

/// The sending end of the queue, which watchers fill. [`Drain`] is the receiving end.
#[derive(Debug)]
pub(crate) struct Outbox {
    id: StreamId,
    inner: Mutex<Inner>,
    /// Signals that a full outbox has space again.
    drained: Notify,
    /// The worker signals this when a watcher of the stream may have stopped lagging, or was
    /// removed. The stream waits for it in `watching.rs`.
    pub(super) caught_up: Notify,
    /// The highest revision in a header so far. Only the thread of the stream's worker uses it.
    revision: AtomicI64,
    /// The number of events in all outboxes of the worker.
    pending_events: Arc<AtomicI64>,
}

#[derive(Debug)]
struct Inner {
    queue: VecDeque<Queued>,
    /// The unsent bytes of the entries in `queue`.
    queued_bytes: usize,
    /// The unsent bytes of the response that is being sent, up to [`SENDING_BYTES_MAX`].
    sending_bytes: usize,
    /// When the unsent bytes fall below this number, the lagging watchers and the reader of the
    /// stream's requests are woken. It is 0 if nothing waits for space.
    wake_below: usize,
    /// The unshared memory of the entries in `queue`, without the queue's own slots.
    unshared_memory: usize,
    /// The share of the memory budget to which `unshared_memory` and the slots are charged.
    memory: Share,
    /// Wakes the [`Drain`], if it has found the queue empty.
    drain_waker: Option<Waker>,
    /// The stream ends after the queued responses.
    is_ended: bool,
    /// The error with which it ends, until that is sent.
    error: Option<Status>,
}

enum Queued {
    /// A response that is already built.
    Response { response: Box<EncodedResponse>, event_count: usize },
    /// Events that are sent as one response for each revision. Each response is built only when the
    /// client is ready for it. Built in advance, the responses would take memory for each watcher
    /// and revision, whereas watchers share the events.
    Revisions { header: pb::ResponseHeader, watch_id: i64, events: Chunk },
    /// The responses into which a long revision is split. They are one entry, because etcd's Go
    /// client loses events if another response comes between them.
    Fragments { fragments: ResponseStream, event_count: usize },
}

impl fmt::Debug for Queued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queued").field("events", &self.event_count()).finish_non_exhaustive()
    }
}

/// What the stream sends next.
enum Next {
    Response(EncodedResponse),
    Fragments(ResponseStream),
}

impl Queued {
    fn event_count(&self) -> usize {
        match self {
            Self::Response { event_count, .. } | Self::Fragments { event_count, .. } => {
                *event_count
            }
            Self::Revisions { events, .. } => events.count(),
        }
    }

    fn unshared_memory(&self) -> usize {
        match self {
            Self::Response { response, .. } => {
                size_of::<EncodedResponse>()
                    + response.head.len()
                    + size_of_val(response.rest.as_slice())
            }
            Self::Revisions { .. } => 0,
            Self::Fragments { fragments, .. } => size_of_val(&**fragments),
        }
    }

    /// The size with which this entry counts towards the limit of the outbox.
    fn queued_bytes(&self) -> usize {
        match self {
            Self::Response { response, .. } => response.held_len(),
            Self::Revisions { events, .. } => events.len() + OVERHEAD_BYTES * events.count(),
            Self::Fragments { .. } => OVERHEAD_BYTES,
        }
    }
}

impl Inner {
    fn charge_memory(&mut self) {
        let bytes = self.unshared_memory + self.queue.capacity() * size_of::<Queued>();
        self.memory.resize(bytes - bytes % CHARGE_STEP);
    }

    fn unsent_bytes(&self) -> usize {
        self.queued_bytes + self.sending_bytes
    }

    /// Removes what is sent next, and returns it with the number of its events.
    fn pop(&mut self) -> Option<(Next, usize)> {
        let first = self.queue.pop_front()?;
        self.queued_bytes -= first.queued_bytes();
        self.unshared_memory -= first.unshared_memory();
        let next = match first {
            Queued::Response { response, event_count } => (Next::Response(*response), event_count),
            Queued::Fragments { fragments, event_count } => {
                (Next::Fragments(fragments), event_count)
            }
            Queued::Revisions { header, watch_id, mut events } => {
                let (revision, taken) = events.take_revision()?;
                if events.count() > 0 {
                    let rest = Queued::Revisions { header, watch_id, events };
                    self.queued_bytes += rest.queued_bytes();
                    self.queue.push_front(rest);
                }
                let header = pb::ResponseHeader { revision, ..header };
                let is_fragment = false;
                let response = encode::response(header, watch_id, is_fragment, taken.bytes());
                (Next::Response(response), taken.count())
            }
        };
        if self.queue.is_empty() {
            self.queue.shrink_to(IDLE_CAPACITY);
        }
        self.charge_memory();
        Some(next)
    }
}

impl Outbox {
    pub(super) fn new(id: StreamId, pending_events: Arc<AtomicI64>, memory: Share) -> Self {
        let inner = Mutex::new(Inner {
            queue: VecDeque::new(),
            queued_bytes: 0,
            sending_bytes: 0,
            wake_below: 0,
            unshared_memory: 0,
            memory,
            drain_waker: None,
            is_ended: false,
            error: None,
        });
        Self {
            id,
            inner,
            drained: Notify::new(),
            caught_up: Notify::new(),
            revision: AtomicI64::new(0),
            pending_events,
        }
    }

    /// The highest revision in a header so far.
    pub(super) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Raises the stream's highest revision to at least `revision`, and returns the result for the
    /// header of the next response. The headers of a stream thus never decrease.
    pub(crate) fn advance_revision(&self, revision: i64) -> i64 {
        let revision = revision.max(self.revision());
        self.revision.store(revision, Ordering::Relaxed);
        revision
    }

    pub(crate) fn id(&self) -> StreamId {
        self.id
    }

    /// Whether the outbox accepts events at this supply of memory. If it does not, this also
    /// arranges for [`Drain`] to signal when there is space again.
    pub(super) fn has_space(&self, supply: Supply) -> bool {
        let mut inner = self.inner.lock();
        let limit = bytes_max_at(supply);
        let has_space = inner.unsent_bytes() < limit;
        if !has_space {
            inner.wake_below = inner.wake_below.max(limit);
        }
        has_space
    }

    /// Waits until the outbox has space. The stream's next request is read after that, so a client
    /// that does not read cannot fill the outbox with responses.
    pub(crate) async fn wait_for_space(&self) {
        let supply = || self.inner.lock().memory.supply();
        while !self.has_space(supply()) {
            self.drained.notified().await;
        }
    }

    /// Queues a response without events.
    pub(crate) fn push(&self, response: EncodedResponse) {
        self.push_events(response, 0);
    }

    pub(super) fn push_events(&self, response: EncodedResponse, event_count: usize) {
        self.enqueue(Queued::Response { response: Box::new(response), event_count });
    }

    /// Queues a response for each revision of `events`, with that revision in its header.
    pub(super) fn push_revisions(&self, header: pb::ResponseHeader, watch_id: i64, events: Chunk) {
        self.enqueue(Queued::Revisions { header, watch_id, events });
    }

    pub(super) fn push_fragments(&self, fragments: ResponseStream, event_count: usize) {
        self.enqueue(Queued::Fragments { fragments, event_count });
    }

    fn enqueue(&self, queued: Queued) {
        let mut inner = self.inner.lock();
        // Nothing is added after the end. Otherwise the events of the stream's other watchers could
        // keep the queue from ever becoming empty, and the stream from ending.
        if inner.is_ended {
            return;
        }
        inner.queued_bytes += queued.queued_bytes();
        self.pending_events.fetch_add(signed(queued.event_count()), Ordering::Relaxed);
        inner.unshared_memory += queued.unshared_memory();
        inner.queue.push_back(queued);
        inner.charge_memory();
        if let Some(waker) = inner.drain_waker.take() {
            waker.wake();
        }
    }

    /// Ends the stream after the responses that wait, with an error if there is one.
    pub(crate) fn end(&self, error: Option<Status>) {
        let mut inner = self.inner.lock();
        if !inner.is_ended {
            inner.is_ended = true;
            inner.error = error;
        }
        if let Some(waker) = inner.drain_waker.take() {
            waker.wake();
        }
    }
}

fn signed(event_count: usize) -> i64 {
    i64::try_from(event_count).unwrap_or_default()
}

/// The receiving end of an [`Outbox`]: a stream of its responses, in the order of the queue.
pub(crate) struct Drain {
    outbox: Arc<Outbox>,
    /// The long revision that is being sent.
    fragments: Option<ResponseStream>,
    /// Called when a full outbox has space again, and when all fragments of a revision are sent.
    on_space: Box<dyn Fn() + Send>,
    /// Called when the drain is dropped.
    on_end: Box<dyn Fn() + Send>,
}

impl Drain {
    pub(crate) fn new(
        outbox: Arc<Outbox>,
        on_space: Box<dyn Fn() + Send>,
        on_end: Box<dyn Fn() + Send>,
    ) -> Self {
        Self { outbox, fragments: None, on_space, on_end }
    }

    /// Takes the next entry from the outbox, and signals if this has made space.
    fn poll_outbox(&self, cx: &Context<'_>) -> Poll<Option<Result<Next, Status>>> {
        let mut inner = self.outbox.inner.lock();
        let popped = inner.pop();
        inner.sending_bytes = match &popped {
            Some((Next::Response(response), _)) => response.len().min(SENDING_BYTES_MAX),
            _ => 0,
        };
        if inner.unsent_bytes() < inner.wake_below {
            inner.wake_below = 0;
            self.outbox.drained.notify_one();
            (self.on_space)();
        }
        if let Some((next, event_count)) = popped {
            self.outbox.pending_events.fetch_sub(signed(event_count), Ordering::Relaxed);
            return Poll::Ready(Some(Ok(next)));
        }
        if inner.is_ended {
            // An error is returned once. Without one, or after it, the stream is at its end.
            return Poll::Ready(inner.error.take().map(Err));
        }
        inner.drain_waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Stream for Drain {
    type Item = Result<EncodedResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(fragments) = &mut self.fragments {
                match ready!(fragments.as_mut().poll_next(cx)) {
                    None => {
                        self.fragments = None;
                        (self.on_space)();
                    }
                    fragment => return Poll::Ready(fragment),
                }
            }
            match ready!(self.poll_outbox(cx)).transpose()? {
                Some(Next::Fragments(fragments)) => self.fragments = Some(fragments),
                Some(Next::Response(response)) => return Poll::Ready(Some(Ok(response))),
                None => return Poll::Ready(None),
            }
        }
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        self.outbox.end(None);
        let unsent = std::mem::take(&mut self.outbox.inner.lock().queue);
        let events = signed(unsent.iter().map(Queued::event_count).sum());
        self.outbox.pending_events.fetch_sub(events, Ordering::Relaxed);
        (self.on_end)();
    }
}
