//! The watchers of one worker, and the streams to which they belong.
//!
//! The *hub* is the index that finds the watchers for an event. Each watcher also has an [`Owner`],
//! which forms its responses, and each stream has an [`Outbox`], in which responses wait to be
//! sent.
//!
//! A *live* watcher gets its events from memory. A *lagging* watcher reads them from the store, in
//! short steps called *passes* (`catch_up.rs`). A *long revision* has too many events to be kept in
//! memory, and is sent in its own way (`long.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use metastore_domain::auth::Caller;
use metastore_domain::rejection::AuthError;
use metastore_domain::watch::{Spec, StreamId, WatcherId};
use metastore_messages::etcdserverpb as pb;
use parking_lot::FairMutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tonic::Status;

use super::long::Measuring;
use super::outbox::Outbox;
use super::owner::{Owner, ResponseInputs, StreamClient};
use super::pacing::Pacing;
use super::round::{Origin, Round, Stream};
use super::waiting_events::WaitingEvents;
use crate::api::limits::{MemoryKind, Share};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::api::worker::mailbox::Mailbox;
use crate::api::worker::read_pools::ReadPools;
use crate::replica::EventBatch;
use crate::replica::read::watch_hub::{Delivery, PASS, WatchHub};

/// All watchers of a worker.
#[derive(Debug)]
pub struct Watching {
    /// The lock is fair, because a worker that catches up takes it again right after each pass.
    /// Another thread, such as the one that reports the usage, would otherwise wait for all passes.
    pub(super) inner: FairMutex<Inner>,
    pub(super) context: Arc<Context>,
    /// Wakes the task that delivers the events in [`Inner::waiting`].
    pub(super) has_waiting: Notify,
    /// Wakes the task that catches up lagging watchers.
    pub lagging: Notify,
    pub(super) mailbox: Arc<Mailbox>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) context: Arc<Context>,
    /// A handle to the memory budget for events. It holds no bytes itself: outboxes and encoded
    /// events derive their own shares of the budget from it.
    pub(super) memory: Share,
    /// Like `memory`, but it may also use the part of the budget that is kept for small messages.
    small_message_memory: Share,
    pub(super) hub: WatchHub,
    /// New events that wait until the previous values of their keys are in the page cache.
    pub(super) waiting: WaitingEvents,
    pub(super) owners: BTreeMap<WatcherId, Owner>,
    pub(super) streams: BTreeMap<StreamId, Stream>,
    /// Delays the watchers that start at an old revision, so that they share a scan of the store.
    pub(super) pacing: Pacing,
    /// All open streams, also those without watchers. They are ended when the member stops.
    outboxes: Vec<Weak<Outbox>>,
    /// The id of the newest stream. Streams are served in the order of their ids. The ids follow
    /// the order of creation, so that the streams' memory is read almost sequentially.
    last_stream: StreamId,
    /// The long revisions whose messages are being measured, because gRPC sends the length first.
    pub(super) measuring: VecDeque<Measuring>,
    /// The watchers that are receiving a long revision in fragments.
    pub(super) in_fragments: BTreeMap<WatcherId, InFragments>,
    pub(super) progress_requests: Vec<ProgressRequest>,
    /// Watchers whose periodic progress notification is due.
    pub(super) notifications: Vec<WatcherId>,
    /// The watchers that may have events which are held back for a joint response (`owner.rs`).
    pub(super) gathering: BTreeSet<WatcherId>,
    /// When all watchers in `gathering` were last checked for events that are due.
    pub(super) gathering_checked: Instant,
    /// The metric that counts the events in this worker's outboxes.
    queued_events_gauge: Arc<AtomicI64>,
}

/// A long revision that a stream is sending to a watcher in fragments.
#[derive(Debug)]
pub(super) struct InFragments {
    pub revision: i64,
    /// Receives a message after the last fragment. The channel is closed without a message if the
    /// watcher has ended earlier.
    pub outcome: oneshot::Receiver<()>,
}

/// A client's request for the progress of a stream.
#[derive(Debug)]
pub(super) struct ProgressRequest {
    pub outbox: Arc<Outbox>,
    /// The revision that the stream's watchers must have reached before the response.
    pub target: i64,
}

/// A client's request for a watcher.
#[derive(Debug)]
pub(crate) struct Request {
    pub spec: Spec,
    pub caller: Caller,
    pub stream_client: Arc<StreamClient>,
    /// The first revision whose events the watcher gets.
    pub start: i64,
    pub watch_id: i64,
    /// Whether the client accepts a long response in several fragments.
    pub fragments: bool,
    pub progress_notify: bool,
    pub memory: Share,
}

impl Watching {
    pub(in crate::api::worker) fn new(context: &Arc<Context>, mailbox: Arc<Mailbox>) -> Self {
        let memory = context.admission.memory.common_share(MemoryKind::Events);
        let inner = Inner {
            // A message of 0 bytes counts as small.
            small_message_memory: memory.for_message(0),
            memory,
            context: Arc::clone(context),
            hub: WatchHub::new(Arc::clone(&context.replica.status), PASS),
            waiting: WaitingEvents::default(),
            owners: BTreeMap::new(),
            streams: BTreeMap::new(),
            pacing: Pacing::default(),
            outboxes: Vec::new(),
            last_stream: StreamId(0),
            measuring: VecDeque::new(),
            in_fragments: BTreeMap::new(),
            progress_requests: Vec::new(),
            notifications: Vec::new(),
            gathering: BTreeSet::new(),
            gathering_checked: Instant::now(),
            queued_events_gauge: context.telemetry.metrics.store.pending_events.for_worker(),
        };
        Self {
            inner: FairMutex::new(inner),
            context: Arc::clone(context),
            has_waiting: Notify::new(),
            lagging: Notify::new(),
            mailbox,
        }
    }

    pub(super) fn read_pools(&self) -> &ReadPools {
        &self.context.admission.read_pools
    }

    /// Registers a new stream, and returns its outbox.
    pub(crate) fn open(&self) -> Arc<Outbox> {
        let Inner { outboxes, last_stream, queued_events_gauge, memory, .. } =
            &mut *self.inner.lock();
        last_stream.0 += 1;
        let outbox = Arc::new(Outbox::new(
            *last_stream,
            Arc::clone(queued_events_gauge),
            memory.empty_like(),
        ));
        // Ended streams are removed only when the list would have to grow.
        if outboxes.len() == outboxes.capacity() {
            outboxes.retain(|outbox| outbox.strong_count() > 0);
        }
        outboxes.push(Arc::downgrade(&outbox));
        outbox
    }

    /// Ends all streams with an error, because the member stops. Clients then continue at another
    /// member.
    pub fn end(&self) {
        let outboxes = std::mem::take(&mut self.inner.lock().outboxes);
        for outbox in outboxes.iter().filter_map(Weak::upgrade) {
            outbox.end(Some(status::STOPPED.into()));
        }
    }

    /// The revision up to which the events of all writes have been passed to the watchers.
    pub(crate) fn revision(&self) -> i64 {
        self.inner.lock().hub.revision()
    }

    /// Waits until the stream's watchers that lag only because the outbox was full have caught up.
    ///
    /// The revision in the headers of a stream never decreases. After a response with a newer
    /// header, these watchers could no longer get each revision in a response with its own header.
    pub(crate) async fn wait_for_overflowed(&self, outbox: &Outbox) {
        let has_overflowed = || {
            let Inner { hub, streams, .. } = &*self.inner.lock();
            streams.get(&outbox.id()).is_some_and(|stream| stream.has_overflowed)
                && hub.lags_within(outbox.id(), outbox.revision()..=hub.revision())
        };
        while has_overflowed() {
            outbox.caught_up.notified().await;
        }
    }

    /// Starts a watcher. The response to its creation must already be in the outbox: clients expect
    /// it before the first event.
    pub(crate) fn start(&self, outbox: &Arc<Outbox>, request: Request) -> WatcherId {
        let mut inner = self.inner.lock();
        let Inner { hub, streams, pacing, .. } = &mut *inner;
        let id = hub.watch(outbox.id(), request.spec, request.start, request.caller);
        let client = &request.stream_client.client;
        client.watchers.fetch_add(1, Ordering::Relaxed);
        let new_stream = || Stream {
            outbox: Arc::clone(outbox),
            client: Arc::clone(client),
            watchers: 0,
            has_overflowed: false,
        };
        let stream = streams.entry(outbox.id()).or_insert_with(new_stream);
        stream.watchers += 1;
        let starts_at_old_revision = request.start <= hub.revision();
        if starts_at_old_revision {
            pacing.note_resumed(outbox.id(), hub.is_scanning());
        }
        let owner = Owner {
            outbox: Arc::clone(outbox),
            stream_client: request.stream_client,
            watch_id: request.watch_id,
            accepts_fragments: request.fragments,
            progress_notify: request.progress_notify,
            got_events: false,
            last_header: outbox.revision(),
            gathered: None,
            _memory: request.memory,
        };
        inner.owners.insert(id, owner);
        // The mailbox may have events that no earlier watcher wanted.
        self.mailbox.wake_for_events();
        self.wake_catch_up_if_needed(&mut inner.hub);
        id
    }

    pub fn cancel(&self, ids: impl IntoIterator<Item = WatcherId>) {
        let mut inner = self.inner.lock();
        for id in ids {
            inner.hub.cancel(id);
            inner.remove(id);
        }
    }

    /// Visits the first key of each watcher's range. The lock is released after every 1,000
    /// watchers, so that the delivery of events is not delayed for long.
    pub fn visit_starts(&self, mut visit: impl FnMut(&[u8])) {
        const WATCHERS_PER_LOCK: usize = 1000;
        let mut after = WatcherId(0);
        loop {
            let starts: Vec<_> =
                self.inner.lock().hub.range_starts(after).take(WATCHERS_PER_LOCK).collect();
            starts.iter().for_each(|(_, key)| visit(key));
            let Some((last, _)) = starts.last() else { return };
            after = *last;
        }
    }

    /// Marks the clients that have a lagging watcher, for the list of the busiest clients.
    pub fn mark_lagging_clients(&self) {
        let inner = self.inner.lock();
        for stream in inner.hub.lagging_streams().filter_map(|id| inner.streams.get(&id)) {
            stream.client.has_lagged.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the server has ended the watcher.
    pub fn is_gone(&self, id: WatcherId) -> bool {
        !self.inner.lock().owners.contains_key(&id)
    }

    /// Whether a watcher may be waiting for these events. The consensus thread calls this, so it
    /// must not block, and returns `true` if the lock is taken. The worker is then awake, and
    /// waking it costs little.
    pub(crate) fn may_want(&self, batches: &[Arc<EventBatch>]) -> bool {
        let Some(mut inner) = self.inner.try_lock() else { return true };
        batches.iter().any(|batch| inner.hub.may_want(batch))
    }

    /// Sends new events to the watchers that want them.
    ///
    /// A watcher may also want the previous value of a key, which may have to be read from the
    /// store. If that read could block the worker on the disk, the events are queued until a pool
    /// thread has read the values (`preload.rs`). Later events queue behind them to keep the order.
    pub fn deliver(&self, batch: &Arc<EventBatch>) {
        let mut inner = self.inner.lock();
        let has_recent_cache_misses = self.read_pools().misses.are_recent();
        let may_block_on_disk =
            has_recent_cache_misses && !inner.hub.missing_values(batch).is_empty();
        if inner.waiting.is_empty() && !may_block_on_disk {
            self.deliver_now(&mut inner, batch);
            return;
        }
        let fits_in_queue = inner.waiting.push(batch);
        if fits_in_queue {
            self.has_waiting.notify_one();
        } else {
            // `note_gap` takes the lock again, and drops all waiting events.
            drop(inner);
            self.note_gap(batch.revision);
        }
    }

    pub(super) fn deliver_now(&self, inner: &mut Inner, batch: &EventBatch) {
        let deliveries = inner.hub.live_deliveries(batch);
        inner.deliver(Origin::Live, deliveries.into_iter());
        inner.answer_progress();
        self.wake_catch_up_if_needed(&mut inner.hub);
    }

    /// Wakes the task that catches up lagging watchers, if the hub has new work for it.
    fn wake_catch_up_if_needed(&self, hub: &mut WatchHub) {
        if hub.take_needs_pass() {
            self.lagging.notify_one();
        }
    }

    /// Cancels the watchers whose callers have lost their rights, and tells the clients.
    ///
    /// If the stream has no other watcher, it also ends with the error, because some clients ignore
    /// a cancellation. For etcd's Go client, the stream always ends with `Unavailable` instead.
    /// That client then opens a new stream with a new token, resumes the watchers that are still
    /// permitted, and reports the refusal of the others.
    pub fn end_revoked(&self) {
        let mut inner = self.inner.lock();
        for (id, error) in inner.hub.take_revoked() {
            let Some(Owner { outbox, stream_client, watch_id, .. }) = inner.remove(id) else {
                continue;
            };
            let error = inner.context.refuse(stream_client.actor.clone(), error);
            if stream_client.is_go_client {
                outbox.end(Some(Status::unavailable(status::auth(error).text)));
                continue;
            }
            outbox.push(revoked_notice(inner.response_inputs(), &outbox, watch_id, error));
            if !inner.streams.contains_key(&outbox.id()) {
                outbox.end(Some(status::auth(error).into()));
            }
        }
    }

    /// Records that the events up to `revision` were dropped. All watchers then lag, and read these
    /// events from the store.
    pub fn note_gap(&self, revision: i64) {
        let mut inner = self.inner.lock();
        // The waiting events are dropped too. Each batch has a `hold`, a guard that protects its
        // events in the store from compaction. The live watchers first take over the oldest one.
        let dropped = std::mem::take(&mut inner.waiting);
        if let Some(oldest) = dropped.batches().next() {
            inner.hub.hold_live(&oldest.hold);
        }
        drop(dropped);
        inner.hub.record_gap(revision);
        self.lagging.notify_one();
    }
}

impl Inner {
    fn response_inputs(&self) -> ResponseInputs<'_> {
        ResponseInputs { context: &self.context, memory: &self.memory, newest: self.hub.revision() }
    }

    pub(super) fn owner(&mut self, id: WatcherId) -> Option<(&mut Owner, ResponseInputs<'_>)> {
        let now = ResponseInputs {
            context: &self.context,
            memory: &self.memory,
            newest: self.hub.revision(),
        };
        Some((self.owners.get_mut(&id)?, now))
    }

    pub(super) fn remove(&mut self, id: WatcherId) -> Option<Owner> {
        let owner = self.owners.remove(&id)?;
        owner.stream_client.client.watchers.fetch_sub(1, Ordering::Relaxed);
        self.gathering.remove(&id);
        // The stream may be waiting for this watcher in `wait_for_overflowed`.
        owner.outbox.caught_up.notify_one();
        let stream_id = owner.outbox.id();
        if let Some(stream) = self.streams.get_mut(&stream_id)
            && stream.watchers > 1
        {
            stream.watchers -= 1;
        } else {
            self.streams.remove(&stream_id);
            self.pacing.forget(stream_id);
        }
        Some(owner)
    }

    pub(super) fn deliver<'e>(
        &mut self,
        origin: Origin,
        deliveries: impl Iterator<Item = Delivery<'e>>,
    ) {
        let Self { context, hub, owners, streams, gathering, memory, small_message_memory, .. } =
            self;
        let now = ResponseInputs { context, memory, newest: hub.revision() };
        Round { now, hub, owners, streams, gathering, origin, reserve: small_message_memory }
            .send(deliveries);
    }
}

fn revoked_notice(
    now: ResponseInputs<'_>,
    outbox: &Outbox,
    watch_id: i64,
    error: AuthError,
) -> EncodedResponse {
    EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::at(now.context, outbox.advance_revision(now.newest))),
        watch_id,
        canceled: true,
        cancel_reason: status::cancel_reason(status::auth(error)),
        ..pb::WatchResponse::default()
    })
}
