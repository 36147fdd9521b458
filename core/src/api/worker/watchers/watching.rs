//! The watchers of one worker, and the streams to which they belong.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use metastore_proto::etcdserverpb as pb;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;

use super::encode::{self, Chunk};
use super::long::{self, Fragments, Measured, Measuring};
use super::outbox::Outbox;
use crate::api::auth::audit::Actor;
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::domain::auth::Caller;
use crate::domain::rejection::AuthError;
use crate::domain::watch::{Spec, WatcherId};
use crate::domain::{Event, Fault};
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
    owners: HashMap<WatcherId, Owner>,
    /// All open streams. They are ended when the member stops.
    streams: Vec<Weak<Outbox>>,
    /// Revisions with too many events for memory, whose lengths are being added up.
    measuring: VecDeque<Measuring>,
    /// Revisions with too many events for memory that are being sent in fragments.
    fragments: VecDeque<Fragments>,
    /// Streams whose client has requested the progress, with the revision that their watchers must
    /// have reached before the response.
    progress_requests: Vec<(Arc<Outbox>, i64)>,
}

/// The stream of a watcher, and what the client has asked for.
#[derive(Debug)]
struct Owner {
    outbox: Arc<Outbox>,
    holder: Arc<Holder>,
    watch_id: i64,
    fragments: bool,
    progress_notify: bool,
    /// The watcher is getting a long revision, and gets no other events until that is sent.
    is_busy: bool,
    /// The watcher got events since the last progress notification was due.
    got_events: bool,
}

/// The client of a stream, for the moment at which a watcher loses its right.
#[derive(Debug)]
pub(crate) struct Holder {
    pub actor: Actor,
    /// etcd's Go client hides the reason why a running watcher was cancelled.
    pub is_go_client: bool,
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
            owners: HashMap::new(),
            streams: Vec::new(),
            measuring: VecDeque::new(),
            fragments: VecDeque::new(),
            progress_requests: Vec::new(),
        };
        Self { inner: Mutex::new(inner), lagging: Notify::new() }
    }

    pub(crate) fn opened(&self, outbox: &Arc<Outbox>) {
        let streams = &mut self.inner.lock().streams;
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Arc::downgrade(outbox));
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
        let id = inner.hub.watch(request.spec, request.start, request.caller);
        let owner = Owner {
            outbox: Arc::clone(outbox),
            holder: request.holder,
            watch_id: request.watch_id,
            fragments: request.fragments,
            progress_notify: request.progress_notify,
            is_busy: false,
            got_events: false,
        };
        inner.owners.insert(id, owner);
        if inner.hub.has_lagging() {
            self.lagging.notify_one();
        }
        id
    }

    pub fn cancel(&self, ids: impl IntoIterator<Item = WatcherId>) {
        let mut inner = self.inner.lock();
        for id in ids {
            inner.hub.cancel(id);
            inner.owners.remove(&id);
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
        inner.deliver(deliveries);
        inner.answer_progress();
        if inner.hub.has_lagging() {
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
        let Inner { context, hub, owners, .. } = &mut *self.inner.lock();
        let mut streams = HashMap::new();
        for (id, error) in hub.take_revoked() {
            let Some(Owner { outbox, holder, watch_id, .. }) = owners.remove(&id) else { continue };
            let error = context.refuse(holder.actor.clone(), error);
            if holder.is_go_client {
                outbox.end(Some(Status::unavailable(status::auth(error).text)));
            } else {
                outbox.push(revoked_notice(context, watch_id, error));
                streams.insert(Arc::as_ptr(&outbox), (outbox, error));
            }
        }
        if !streams.is_empty() {
            owners.values().for_each(|owner| drop(streams.remove(&Arc::as_ptr(&owner.outbox))));
        }
        for (outbox, error) in streams.into_values() {
            outbox.end(Some(status::auth(error).into()));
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
        let Inner { context, hub, owners, .. } = &mut *inner;
        for (id, owner) in owners.iter_mut().filter(|(_, owner)| owner.progress_notify) {
            let is_due = !std::mem::take(&mut owner.got_events) && hub.is_live(*id);
            if !(is_due && owner.outbox.has_space()) {
                continue;
            }
            let header = header::at(context, hub.revision());
            owner.outbox.push(progress(header, owner.watch_id));
        }
    }

    /// Reads events for the lagging watchers once. Returns whether there is more to read at once.
    pub fn catch_up(&self) -> bool {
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
    fn pass(&mut self) -> Result<bool, Fault> {
        let sends_more = self.send_long()?;
        let Self { context, hub, owners, .. } = self;
        let is_ready = |owner: &Owner| !owner.is_busy && owner.outbox.has_space();
        let ready = |id: WatcherId| owners.get(&id).is_some_and(is_ready);
        let caught = hub.catch_up(&context.replica.reader, &ready)?;
        for (id, compacted) in &caught.compacted {
            if let Some(owner) = owners.remove(id) {
                owner.outbox.push(compacted_notice(context, owner.watch_id, *compacted));
            }
        }
        let deliveries = caught.deliveries().collect();
        self.deliver(deliveries);
        self.answer_progress();
        let again = sends_more || caught.again;
        if let Some((revision, watchers)) = caught.long {
            let measuring = Measuring::new(&self.context.replica.reader, revision, watchers);
            self.set_busy(&measuring.watchers, true);
            self.measuring.push_back(measuring);
        }
        Ok(again)
    }

    /// Reads one slice of a long revision. Returns whether there is more to read at once.
    fn send_long(&mut self) -> Result<bool, Fault> {
        if let Some(mut measuring) = self.measuring.pop_front() {
            match measuring.step() {
                Ok(true) => self.measuring.push_front(measuring),
                Ok(false) => self.send_measured(&measuring),
                Err(error) => self.give_up(&measuring.watchers, error)?,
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
        let (events, mut in_parts) = (measuring.events(), Vec::new());
        let header = header::at(&self.context, events.revision());
        for Measured { watchers, spec, len, count } in measuring.finish() {
            for id in watchers {
                let Some(owner) = self.owners.get_mut(&id) else { continue };
                owner.got_events = true;
                self.context.telemetry.metrics.events.inc_by(count);
                if owner.fragments {
                    self.fragments.push_back(Fragments::new(id, events, spec.clone(), len));
                    in_parts.push(id);
                } else {
                    let response = encode::response(header, owner.watch_id, false, Bytes::new());
                    owner.outbox.push(long::whole(response, events, &spec, len));
                }
            }
        }
        let done = measuring.watchers.iter().copied().filter(|id| !in_parts.contains(id));
        self.passed(&done.collect::<Vec<_>>(), events.revision());
    }

    /// Sends the next fragment. Returns `false` if the outbox is full.
    fn send_fragment(&mut self, mut fragments: Fragments) -> Result<bool, Fault> {
        let (watcher, revision) = (fragments.watcher, fragments.revision());
        let Some(owner) = self.owners.get(&watcher) else { return Ok(true) };
        if !owner.outbox.has_space() {
            self.fragments.push_back(fragments);
            return Ok(false);
        }
        let events = match fragments.next() {
            Ok(events) => events,
            Err(error) => return self.give_up(&[watcher], error).map(|()| true),
        };
        let has_more = fragments.has_more();
        if !events.is_empty() {
            let header = header::at(&self.context, revision);
            owner.outbox.push(encode::response(header, owner.watch_id, has_more, events));
        }
        match has_more {
            true => self.fragments.push_back(fragments),
            false => self.passed(&[watcher], revision),
        }
        Ok(true)
    }

    fn passed(&mut self, watchers: &[WatcherId], revision: i64) {
        watchers.iter().for_each(|id| self.hub.passed(*id, revision));
        self.set_busy(watchers, false);
    }

    /// Stops sending a long revision that cannot be read. If it was compacted, the next pass tells
    /// the client.
    fn give_up(&mut self, watchers: &[WatcherId], error: Unreadable) -> Result<(), Fault> {
        self.set_busy(watchers, false);
        match error {
            Unreadable::Fault(fault) => Err(fault),
            Unreadable::Rejected(_) | Unreadable::Unsortable => Ok(()),
        }
    }

    fn set_busy(&mut self, watchers: &[WatcherId], is_busy: bool) {
        for id in watchers {
            if let Some(owner) = self.owners.get_mut(id) {
                owner.is_busy = is_busy;
            }
        }
    }

    fn deliver(&mut self, deliveries: Vec<Delivery<'_>>) {
        for delivery in deliveries {
            let with_values = self.with_previous_values(&delivery);
            let events = with_values.as_ref().map(|events| events.iter().collect());
            let events: &Vec<&Event> = events.as_ref().unwrap_or(&delivery.events);
            let chunks = encode::chunks(events, delivery.spec.prev_kv);
            let header = header::at(&self.context, delivery.revision);
            for id in delivery.watchers {
                let Some(owner) = self.owners.get_mut(&id) else {
                    continue;
                };
                owner.got_events = true;
                let left = chunks.iter().find(|chunk| {
                    let takes = owner.outbox.has_space();
                    if takes {
                        self.context.telemetry.metrics.events.inc_by(chunk.ends.len() as u64);
                        send(owner, header, chunk, self.context.max_message_bytes());
                    }
                    !takes
                });
                if let Some(chunk) = left {
                    self.hub.lag(id, chunk.first);
                }
            }
        }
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

    fn answer_progress(&mut self) {
        let revision = self.hub.revision();
        let (due, later) =
            self.progress_requests.drain(..).partition(|(_, target)| *target <= revision);
        self.progress_requests = later;
        let due: Vec<(Arc<Outbox>, i64)> = due;
        for (outbox, _) in due {
            let mut own = self.owners.iter().filter(|(_, it)| Arc::ptr_eq(&it.outbox, &outbox));
            let has_any = own.clone().next().is_some();
            if has_any && outbox.has_space() && own.all(|(id, _)| self.hub.is_live(*id)) {
                outbox.push(progress(header::at(&self.context, revision), -1));
            }
        }
    }
}

fn send(owner: &Owner, header: pb::ResponseHeader, chunk: &Chunk, bytes_max: usize) {
    if !owner.fragments || chunk.events.len() < bytes_max {
        let response = encode::response(header, owner.watch_id, false, chunk.events.clone());
        owner.outbox.push(response);
        return;
    }
    let pieces = pieces(chunk, bytes_max);
    let count = pieces.len();
    for (number, events) in pieces.into_iter().enumerate() {
        let is_part = number + 1 < count;
        owner.outbox.push(encode::response(header, owner.watch_id, is_part, events));
    }
}

/// Cuts a chunk between events. A piece is longer than `bytes_max` only if a single event is.
fn pieces(chunk: &Chunk, bytes_max: usize) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    let (mut from, mut until) = (0, 0);
    for &end in &chunk.ends {
        if end - from > bytes_max && until > from {
            pieces.push(chunk.events.slice(from..until));
            from = until;
        }
        until = end;
    }
    pieces.push(chunk.events.slice(from..until));
    pieces
}

fn progress(header: pb::ResponseHeader, watch_id: i64) -> EncodedResponse {
    EncodedResponse::of(&pb::WatchResponse {
        header: Some(header),
        watch_id,
        ..pb::WatchResponse::default()
    })
}

/// Tells a client that its watcher has ended, because the next event is compacted. As in etcd the
/// header has no revision.
fn compacted_notice(context: &Context, watch_id: i64, compacted: i64) -> EncodedResponse {
    EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::at(context, 0)),
        watch_id,
        canceled: true,
        compact_revision: compacted,
        ..pb::WatchResponse::default()
    })
}

fn revoked_notice(context: &Context, watch_id: i64, error: AuthError) -> EncodedResponse {
    EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::now(context)),
        watch_id,
        canceled: true,
        cancel_reason: status::cancel_reason(error),
        ..pb::WatchResponse::default()
    })
}
