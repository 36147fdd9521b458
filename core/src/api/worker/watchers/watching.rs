//! The watchers of one worker, and the streams to which they belong.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use metastore_domain::auth::Caller;
use metastore_domain::rejection::AuthError;
use metastore_domain::watch::{Spec, StreamId, WatcherId};
use metastore_domain::{Event, Fault};
use metastore_messages::etcdserverpb as pb;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::encode::{self, Chunk};
use super::long::{self, Fragments, Measured, Measuring};
use super::outbox::Outbox;
use super::owner::{Gathered, Holder, Owner};
use super::pacing::{Pacing, in_turn};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::replica::read::watch_hub::{Delivery, PASS, WatchHub};
use crate::replica::{EventBatch, Unreadable};

/// All watchers of a worker.
#[derive(Debug)]
pub struct Watching {
    inner: Mutex<Inner>,
    /// Wakes the task that catches up lagging watchers.
    pub lagging: Notify,
}

#[derive(Debug)]
struct Inner {
    context: Arc<Context>,
    hub: WatchHub,
    owners: BTreeMap<WatcherId, Owner>,
    /// The streams that have watchers, and how many.
    outboxes: HashMap<StreamId, (Arc<Outbox>, usize)>,
    pacing: Pacing,
    /// All open streams. They are ended when the member stops.
    streams: Vec<Weak<Outbox>>,
    /// Revisions with too many events for memory, whose lengths are being added up.
    measuring: VecDeque<Measuring>,
    /// Revisions with too many events for memory that are being sent in fragments.
    fragments: VecDeque<Fragments>,
    /// Streams whose client has requested the progress, with the revision that their watchers must
    /// have reached before the response.
    progress_requests: Vec<(Arc<Outbox>, i64)>,
    /// Watchers whose periodic progress notification is due.
    notifications: Vec<WatcherId>,
    /// Events that wait until their header is true (`owner.rs`). One entry per stream at most.
    gathered: BTreeMap<WatcherId, Gathered>,
    pending_events: Arc<AtomicI64>,
}

/// A client's request for a watcher.
#[derive(Debug)]
pub(crate) struct Request {
    pub spec: Spec,
    pub caller: Caller,
    pub holder: Arc<Holder>,
    pub start: i64,
    pub watch_id: i64,
    pub fragments: bool,
    pub progress_notify: bool,
}

impl Watching {
    pub fn new(context: &Arc<Context>) -> Self {
        let inner = Inner {
            context: Arc::clone(context),
            hub: WatchHub::new(Arc::clone(&context.replica.status), PASS),
            owners: BTreeMap::new(),
            outboxes: HashMap::new(),
            pacing: Pacing::default(),
            streams: Vec::new(),
            measuring: VecDeque::new(),
            fragments: VecDeque::new(),
            progress_requests: Vec::new(),
            notifications: Vec::new(),
            gathered: BTreeMap::new(),
            pending_events: context.telemetry.metrics.store.pending_events.for_worker(),
        };
        Self { inner: Mutex::new(inner), lagging: Notify::new() }
    }

    /// The outbox for a new stream.
    pub(crate) fn open(&self) -> Arc<Outbox> {
        let Inner { streams, pending_events, .. } = &mut *self.inner.lock();
        let outbox = Arc::new(Outbox::new(Arc::clone(pending_events)));
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Arc::downgrade(&outbox));
        outbox
    }

    /// Ends all streams with an error, because the member stops. Clients then continue at another
    /// member.
    pub fn end(&self) {
        let streams = std::mem::take(&mut self.inner.lock().streams);
        for stream in streams.iter().filter_map(Weak::upgrade) {
            stream.end(Some(status::STOPPED.into()));
        }
    }

    /// Starts a watcher. The response to its creation must already be in the outbox: clients expect
    /// it before the first event.
    pub(crate) fn start(&self, outbox: &Arc<Outbox>, request: Request) -> WatcherId {
        let mut inner = self.inner.lock();
        let Inner { hub, outboxes, pacing, .. } = &mut *inner;
        let id = hub.watch(outbox.id(), request.spec, request.start, request.caller);
        outboxes.entry(outbox.id()).or_insert_with(|| (Arc::clone(outbox), 0)).1 += 1;
        if request.start <= hub.revision() {
            pacing.resumed(outbox.id(), hub.is_scanning());
        }
        let owner = Owner {
            outbox: Arc::clone(outbox),
            holder: request.holder,
            watch_id: request.watch_id,
            fragments: request.fragments,
            progress_notify: request.progress_notify,
            got_events: false,
        };
        inner.owners.insert(id, owner);
        if inner.hub.take_fallen_behind() {
            self.lagging.notify_one();
        }
        id
    }

    pub fn cancel(&self, ids: impl IntoIterator<Item = WatcherId>) {
        let mut inner = self.inner.lock();
        for id in ids {
            inner.hub.cancel(id);
            inner.remove(id);
        }
    }

    /// Visits the first key of each watcher's range. Events wait for a thousand watchers at most.
    pub fn visit_starts(&self, mut visit: impl FnMut(&[u8])) {
        let mut after = WatcherId(0);
        loop {
            let starts: Vec<_> = self.inner.lock().hub.starts(after).take(1000).collect();
            starts.iter().for_each(|(_, key)| visit(key));
            let Some((last, _)) = starts.last() else { return };
            after = *last;
        }
    }

    /// Whether the server has ended the watcher.
    pub fn is_gone(&self, id: WatcherId) -> bool {
        !self.inner.lock().owners.contains_key(&id)
    }

    /// Sends new events to the watchers that want them.
    pub fn deliver(&self, batch: &EventBatch) {
        let mut inner = self.inner.lock();
        let deliveries = inner.hub.live_deliveries(batch);
        inner.deliver(deliveries.into_iter());
        inner.answer_progress();
        if inner.hub.take_fallen_behind() {
            self.lagging.notify_one();
        }
    }

    /// Tells the clients of watchers that have lost their rights.
    ///
    /// A stream without other watchers ends with the error, because some clients ignore a
    /// cancellation. Go's client gets Unavailable in place of both: it then opens a new stream with
    /// a new token, resumes the watchers that it still may have, and reports the refusal of the
    /// others.
    pub fn end_revoked(&self) {
        let mut inner = self.inner.lock();
        for (id, error) in inner.hub.take_revoked() {
            let Some(Owner { outbox, holder, watch_id, .. }) = inner.remove(id) else { continue };
            let error = inner.context.refuse(holder.actor.clone(), error);
            if holder.is_go_client {
                outbox.end(Some(Status::unavailable(status::auth(error).text)));
                continue;
            }
            outbox.push(revoked_notice(&inner.context, &outbox, watch_id, error));
            if !inner.outboxes.contains_key(&outbox.id()) {
                outbox.end(Some(status::auth(error).into()));
            }
        }
    }

    /// Events up to `revision` were dropped: all watchers lag, and read them from the store.
    pub fn gap(&self, revision: i64) {
        self.inner.lock().hub.gap(revision);
        self.lagging.notify_one();
    }

    /// Answers a progress request as soon as the stream's watchers have every event that a client
    /// can have seen by now. There is no response if one of them lags at that moment.
    pub(crate) fn request_progress(&self, outbox: &Arc<Outbox>) {
        let mut inner = self.inner.lock();
        let target = inner.context.replica.status.writing_revision();
        inner.progress_requests.push((Arc::clone(outbox), target));
        inner.answer_progress();
    }

    /// Sends a progress notification to each watcher that asked for them and got no events since
    /// the last call.
    pub fn notify_progress(&self) {
        let mut inner = self.inner.lock();
        let wanting = inner.owners.iter_mut().filter(|(_, owner)| owner.progress_notify);
        let due =
            wanting.filter_map(|(id, it)| (!std::mem::take(&mut it.got_events)).then_some(*id));
        inner.notifications = due.collect();
        inner.answer_progress();
    }

    /// Catches up lagging watchers, and never returns. Requests are served between two passes.
    pub async fn catch_up(&self) {
        loop {
            let until = self.inner.lock().pacing.until();
            match until {
                Some(until) => timeout_at(until, self.lagging.notified()).await.unwrap_or_default(),
                None => self.lagging.notified().await,
            }
            while in_turn(|| self.pass()).await {}
        }
    }

    /// Reads events for the lagging watchers once. Returns whether there is more to read at once.
    fn pass(&self) -> bool {
        let mut inner = self.inner.lock();
        match inner.pass() {
            Ok(again) => again,
            Err(fault) => {
                let status = status::fault(&fault);
                for owner in inner.owners.values() {
                    owner.outbox.end(Some(status.clone()));
                }
                false
            }
        }
    }
}

impl Inner {
    fn remove(&mut self, id: WatcherId) -> Option<Owner> {
        let owner = self.owners.remove(&id)?;
        self.gathered.remove(&id);
        let stream = owner.outbox.id();
        if let Some((_, count @ 2..)) = self.outboxes.get_mut(&stream) {
            *count -= 1;
        } else {
            self.outboxes.remove(&stream);
            self.pacing.forget(stream);
        }
        Some(owner)
    }

    fn pass(&mut self) -> Result<bool, Fault> {
        self.pacing.before_pass(Instant::now());
        let sends_more = self.send_long()?;
        let Self { context, hub, outboxes, pacing, .. } = self;
        let has_space = |stream| outboxes.get(&stream).is_some_and(|(it, _)| it.has_space());
        let ready = |stream| has_space(stream) && !pacing.holds(stream);
        let began = Instant::now();
        let caught = hub.catch_up(&context.replica.reader, &ready)?;
        let skipping = began.elapsed().mul_f64(caught.skipping_share());
        pacing.after_pass(skipping, hub.is_scanning(), Instant::now());
        for (id, compacted) in &caught.compacted {
            let gathered = self.gathered.remove(id);
            let Some(owner) = self.remove(*id) else { continue };
            if let Some(events) = gathered {
                owner.send_gathered(&self.context, owner.outbox.revision(), events);
            }
            owner.outbox.push(compacted_notice(&self.context, owner.watch_id, *compacted));
        }
        self.deliver(caught.deliveries());
        self.answer_progress();
        self.measuring.extend(caught.long.map(Measuring::new));
        Ok(sends_more || caught.again)
    }

    /// Reads one slice of a long revision. Returns whether there is more to read at once.
    fn send_long(&mut self) -> Result<bool, Fault> {
        if let Some(mut measuring) = self.measuring.pop_front() {
            match measuring.step() {
                Ok(true) => self.measuring.push_front(measuring),
                Ok(false) => self.send_measured(&measuring),
                Err(error) => self.give_up(&measuring.watchers, measuring.revision(), error)?,
            }
            return Ok(true);
        }
        // Round-robin: a client that does not read must not delay the others.
        for _ in 0..self.fragments.len() {
            if let Some(fragments) = self.fragments.pop_front()
                && self.send_fragment(fragments)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Starts to send a long revision whose lengths are known. Watchers that get nothing of it
    /// continue.
    fn send_measured(&mut self, measuring: &Measuring) {
        let (revision, mut in_parts) = (measuring.revision(), HashSet::new());
        for Measured { watchers, spec, len, count, events } in measuring.finish() {
            for id in watchers {
                let Some(owner) = self.owners.get_mut(&id) else { continue };
                owner.got_events = true;
                self.context.telemetry.metrics.events.inc_by(count);
                if owner.fragments {
                    self.fragments.push_back(Fragments::new(id, &events, spec.clone(), len));
                    in_parts.insert(id);
                } else {
                    let response = owner.response(&self.context, revision, false, Bytes::new());
                    let count = usize::try_from(count).unwrap_or_default();
                    owner.outbox.push_events(long::whole(response, &events, &spec, len), count);
                }
            }
        }
        let done = measuring.watchers.iter().filter(|id| !in_parts.contains(*id));
        done.for_each(|id| self.hub.passed(*id, revision));
    }

    /// Sends the next fragment. Returns `false` if the outbox is full.
    fn send_fragment(&mut self, mut fragments: Fragments) -> Result<bool, Fault> {
        let (watcher, revision) = (fragments.watcher, fragments.revision());
        let Some(owner) = self.owners.get(&watcher) else { return Ok(true) };
        if !owner.outbox.has_space() {
            self.fragments.push_back(fragments);
            return Ok(false);
        }
        let (events, count) = match fragments.next() {
            Ok(slice) => slice,
            Err(error) => return self.give_up(&[watcher], revision, error).map(|()| true),
        };
        let has_more = fragments.has_more();
        if !events.is_empty() {
            let response = owner.response(&self.context, revision, has_more, events);
            owner.outbox.push_events(response, count);
        }
        match has_more {
            true => self.fragments.push_back(fragments),
            false => self.hub.passed(watcher, revision),
        }
        Ok(true)
    }

    /// Stops sending a long revision that cannot be read. If it was compacted, the next pass tells
    /// the client.
    fn give_up(&mut self, ids: &[WatcherId], next: i64, error: Unreadable) -> Result<(), Fault> {
        ids.iter().for_each(|id| self.hub.failed(*id, next));
        match error {
            Unreadable::Fault(fault) => Err(fault),
            Unreadable::Rejected(_) | Unreadable::Unsortable => Ok(()),
        }
    }

    fn deliver<'e>(&mut self, deliveries: impl Iterator<Item = Delivery<'e>>) {
        for delivery in deliveries {
            let Some(first) = delivery.events.first().map(|event| event.at.main) else { continue };
            let has_space = |id| self.owners.get(id).is_some_and(|it| it.outbox.has_space());
            let is_taken = delivery.watchers.iter().any(has_space);
            let chunks = if is_taken { self.encode(&delivery) } else { Vec::new() };
            for id in delivery.watchers {
                let left = self.send_chunks(id, &chunks, delivery.revision);
                if !is_taken || left.is_some() {
                    self.hub.lag(id, left.unwrap_or(first));
                }
            }
        }
        self.send_gathered();
    }

    /// Sends chunks while the stream has space. With all of them the watcher has everything up to
    /// `revision`. Returns the first revision that was not sent, if there is one.
    fn send_chunks(&mut self, id: WatcherId, chunks: &[Chunk], revision: i64) -> Option<i64> {
        let Self { context, owners, outboxes, gathered, .. } = self;
        let owner = owners.get_mut(&id)?;
        owner.got_events = true;
        for (number, chunk) in chunks.iter().enumerate() {
            if !owner.outbox.has_space() {
                return Some(chunk.first);
            }
            context.telemetry.metrics.events.inc_by(chunk.ends.len() as u64);
            let revision = if number + 1 < chunks.len() { chunk.last } else { revision };
            let is_alone =
                || outboxes.get(&owner.outbox.id()).is_some_and(|(_, count)| *count == 1);
            let is_early = revision < owner.outbox.revision() && !owner.fragments && is_alone();
            let Some(mut events) =
                gathered.remove(&id).or_else(|| is_early.then(Gathered::default))
            else {
                owner.send(context, revision, chunk);
                continue;
            };
            if !events.has_space_for(chunk) {
                owner.send_gathered(context, chunk.first - 1, std::mem::take(&mut events));
            }
            events.add(chunk);
            if is_early && owner.outbox.has_space_after(events.bytes()) {
                gathered.insert(id, events);
            } else {
                owner.send_gathered(context, revision, events);
            }
        }
        None
    }

    /// Sends the gathered events of watchers that have reached the revision of their stream, or
    /// that get a long revision next.
    fn send_gathered(&mut self) {
        let Self { context, hub, owners, gathered, .. } = self;
        gathered.retain(|id, events| {
            let Some(owner) = owners.get(id) else { return false };
            let reached = hub.reached(*id).unwrap_or(owner.outbox.revision());
            let is_early = reached < owner.outbox.revision();
            if !is_early {
                owner.send_gathered(context, reached, std::mem::take(events));
            }
            is_early
        });
    }

    fn encode(&self, delivery: &Delivery<'_>) -> Vec<Chunk> {
        let with_values = self.with_previous_values(delivery);
        let events = with_values.as_ref().map(|events| events.iter().collect());
        let events: &Vec<&Event> = events.as_ref().unwrap_or(&delivery.events);
        encode::chunks(events, delivery.spec.prev_kv)
    }

    /// The events with their previous values, if the watchers want these values and the store keeps
    /// one of them apart from its row. Otherwise `None`.
    fn with_previous_values(&self, delivery: &Delivery<'_>) -> Option<Vec<Event>> {
        let lies_apart = |event: &&Event| {
            event.previous.as_ref().is_some_and(|version| version.fields().apart.is_some())
        };
        let needs_them = delivery.spec.prev_kv && delivery.events.iter().any(lies_apart);
        needs_them.then(|| self.context.replica.reader.with_previous_values(&delivery.events))
    }

    /// Sends the progress notifications that are due. One waits while the hub is behind a header
    /// that its stream has sent.
    fn answer_progress(&mut self) {
        let Self { context, hub, owners, outboxes, progress_requests, notifications, .. } = self;
        let revision = hub.revision();
        progress_requests.retain(|(outbox, target)| {
            let waits = revision < outbox.revision().max(*target);
            let count = outboxes.get(&outbox.id()).map(|(_, count)| *count);
            if !waits && outbox.has_space() && count == Some(hub.live_count(outbox.id())) {
                send_progress(context, outbox, -1, revision);
            }
            waits
        });
        notifications.retain(|id| {
            let Some(Owner { outbox, watch_id, .. }) = owners.get(id) else { return false };
            let waits = revision < outbox.revision();
            if !waits && outbox.has_space() && hub.is_live(*id) {
                send_progress(context, outbox, *watch_id, revision);
            }
            waits
        });
    }
}

/// Sends a progress notification. Clients resume after its revision, so that is never raised: the
/// caller has checked that no earlier header has a higher one.
fn send_progress(context: &Context, outbox: &Outbox, watch_id: i64, revision: i64) {
    outbox.push(EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::at(context, outbox.header_revision(revision))),
        watch_id,
        ..pb::WatchResponse::default()
    }));
}

/// Tells a client that its watcher has ended, because the next event is compacted. As in etcd the
/// header has no revision: a client that resumed after one would miss the compacted events.
fn compacted_notice(context: &Context, watch_id: i64, compacted: i64) -> EncodedResponse {
    EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::at(context, 0)),
        watch_id,
        canceled: true,
        compact_revision: compacted,
        ..pb::WatchResponse::default()
    })
}

fn revoked_notice(
    context: &Context,
    outbox: &Outbox,
    watch_id: i64,
    error: AuthError,
) -> EncodedResponse {
    let revision = outbox.header_revision(context.replica.status.visible_revision());
    EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::at(context, revision)),
        watch_id,
        canceled: true,
        cancel_reason: status::cancel_reason(status::auth(error)),
        ..pb::WatchResponse::default()
    })
}
