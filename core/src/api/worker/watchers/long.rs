//! Sends a *long revision*, which has too many events to be kept in memory.
//!
//! For example, a delete of all keys is one revision. A watcher gets a revision in one message, and
//! gRPC sends the length of a message first. So the events are read twice, in slices:
//!
//! * [`Measuring`] reads them once for all watchers, to find the length of each watcher's message.
//! * They are read again for each watcher while its client receives the message, but only from the
//!   watcher's first event to its last. A watcher that accepts fragments gets a message for each
//!   slice ([`Fragments`]), and any other watcher gets one message ([`whole`]).
//!
//! If a watcher gets only a few of the events, the first read keeps them in memory. They need no
//! second read, and can share a response with the watcher's other revisions.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::try_unfold;
use metastore_domain::watch::{GroupId, Registry, Spec, WatcherId};
use metastore_domain::{Event, Rejection, Revision};
use metastore_messages::etcdserverpb as pb;
use tokio::sync::oneshot;
use tonic::Status;

use super::chunk::{Chunk, ChunkBuilder};
use super::encode;
use crate::api::limits::{Share, Supply, Turn};
use crate::api::status;
use crate::api::wire::response::{BATCH_BYTES_MAX, EncodedResponse, Later};
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::context::Context;
use crate::replica::read::watch_hub::LongRevision;
use crate::replica::{LongEvents, Unreadable, Wanted};

/// The longest slice that is read at once.
const SLICE_BYTES: usize = Supply::Moderate.part_bytes();

/// Adds up the lengths of the messages that the watchers of a worker will get.
#[derive(Debug)]
pub(super) struct Measuring {
    /// All watchers that wait for the revision.
    pub watchers: Vec<WatcherId>,
    registry: Registry,
    found: HashMap<GroupId, Found>,
    /// The bytes that are still available for keeping events in memory. All groups share them.
    space: usize,
    events: LongEvents,
}

/// The events that have been found so far for one group of watchers with the same range and
/// filters.
#[derive(Debug)]
struct Found {
    /// The encoded length of all events, and of the longest event.
    len: usize,
    longest: usize,
    count: u64,
    /// The positions of the first and the last event.
    first: Revision,
    last: Revision,
    /// The events, unless there was no space for one of them.
    kept: Option<ChunkBuilder>,
}

impl Found {
    fn new(at: Revision) -> Self {
        Self {
            len: 0,
            longest: 0,
            count: 0,
            first: at,
            last: at,
            kept: Some(ChunkBuilder::default()),
        }
    }

    /// Counts an event, and keeps it if it fits into `space`. If it does not fit, the group drops
    /// all events that it has kept, and returns their bytes to `space`.
    fn add(&mut self, event: &Event, prev_kv: bool, space: &mut usize) {
        let len = encode::len(event, prev_kv);
        if len > *space && self.kept.is_some() {
            self.kept = None;
            *space += self.len;
        }
        if let Some(kept) = &mut self.kept {
            *space -= len;
            encode::push(kept, event, prev_kv);
        }
        self.len += len;
        self.longest = self.longest.max(len);
        self.count += 1;
        self.last = event.at;
    }
}

/// The events for watchers with the same range and filters.
#[derive(Debug)]
pub(super) struct Measured {
    pub watchers: Vec<WatcherId>,
    pub spec: Spec,
    /// Length of the encoded events.
    pub len: usize,
    /// Length of the longest of them.
    pub longest: usize,
    pub count: u64,
    pub events: LongEvents,
    /// The same events, if they fit into memory.
    pub kept: Option<Chunk>,
}

impl Measuring {
    pub(crate) fn new(LongRevision { events, watchers }: LongRevision) -> Self {
        let mut registry = Registry::default();
        for (spec, id) in &watchers {
            registry.add(spec, *id);
        }
        let watchers = watchers.into_iter().map(|(_, id)| id).collect();
        Self { watchers, registry, found: HashMap::new(), space: BATCH_BYTES_MAX, events }
    }

    pub(super) fn revision(&self) -> i64 {
        self.events.revision()
    }

    /// Reads a slice. Returns whether another follows.
    pub(super) fn step(&mut self) -> Result<bool, Unreadable> {
        let Self { registry, found, space, events, .. } = self;
        let mut groups = Vec::new();
        let slice = events.read(SLICE_BYTES, &mut |event| {
            registry.find(event.key, &mut groups);
            Wanted::by(groups.iter().filter_map(|id| registry.spec(*id)), event.is_delete)
        })?;
        for event in &slice {
            registry.find(&event.key, &mut groups);
            for id in &groups {
                if let Some(spec) = registry.spec(*id)
                    && spec.wants(event.is_delete())
                {
                    let found = found.entry(*id).or_insert_with(|| Found::new(event.at));
                    found.add(event, spec.prev_kv, space);
                }
            }
        }
        Ok(events.has_more())
    }

    /// Returns the result for each group of watchers. Call this after the last slice.
    pub(super) fn finish(&mut self, memory: &Share) -> Vec<Measured> {
        let mut measured = Vec::new();
        for (id, Found { len, longest, count, first, last, kept }) in self.found.drain() {
            let Some(spec) = self.registry.spec(id).cloned() else { continue };
            let watchers = self.registry.watchers(id).collect();
            let kept = match kept {
                Some(kept) if memory.can_grow(len) => Some(kept.finish(memory.another())),
                _ => None,
            };
            let events = self.events.between(first, last);
            measured.push(Measured { watchers, spec, len, longest, count, events, kept });
        }
        measured
    }
}

/// The lengths of encoded events.
pub(super) struct Lengths {
    pub total: usize,
    pub longest: usize,
}

/// A response whose events are read while it is sent.
pub(super) fn whole(
    header: pb::ResponseHeader,
    watch_id: i64,
    events: &LongEvents,
    spec: &Spec,
    lengths: Lengths,
    memory: Share,
) -> EncodedResponse {
    let mut events = events.clone();
    let spec = spec.clone();
    let next = move |bytes| {
        if !events.has_more() {
            return Ok(None);
        }
        read(&mut events, &spec, bytes).map(Some).map_err(|error| status::unreadable(&error))
    };
    let is_part = false;
    let response = encode::response(header, watch_id, is_part, Bytes::new());
    EncodedResponse {
        later: Some(Later { len: lengths.total, longest: lengths.longest, next: Box::new(next) }),
        memory: Some(memory),
        ..response
    }
}

/// A revision that is being sent to a watcher that takes fragments. They are read while the client
/// takes them.
pub(super) struct Fragments {
    pub header: pb::ResponseHeader,
    pub watch_id: i64,
    pub spec: Spec,
    pub events: LongEvents,
    /// Bytes that have not been sent yet.
    pub left: usize,
    pub longest: usize,
    /// An empty share of the memory for responses, from which each fragment's memory is reserved.
    pub memory: Share,
    pub context: Arc<Context>,
    /// Signals that the last fragment was produced. It is dropped without a signal if the watcher
    /// has ended earlier.
    pub completed: oneshot::Sender<()>,
}

impl Fragments {
    pub(super) fn into_stream(self) -> ResponseStream {
        Box::pin(try_unfold(Some(self), async |fragments| match fragments {
            Some(fragments) => fragments.next().await.map(Some),
            None => Ok(None),
        }))
    }

    /// The next response, and what remains after it.
    async fn next(mut self) -> Result<(EncodedResponse, Option<Self>), Status> {
        while self.events.has_more() {
            let bytes = self.memory.supply().part_bytes().min(SLICE_BYTES);
            let memory = self.memory.another().wait_for(bytes + self.longest, Turn::Begins).await;
            let mut memory = memory.ok_or(status::TIMED_OUT)?;
            let context = Arc::clone(&self.context);
            let pools = &context.admission.read_pools;
            let read_slice = move || Ok((read(&mut self.events, &self.spec, bytes), self));
            let slice;
            (slice, self) = pools.messages.read(None, read_slice).await?;
            let slice = match slice {
                Ok(slice) if slice.is_empty() => continue,
                Ok(slice) => slice,
                Err(Unreadable::Rejected(Rejection::Compacted { compacted, .. })) => {
                    return Ok((encode::compacted(self.header, self.watch_id, compacted), None));
                }
                Err(error) => return Err(status::unreadable(&error)),
            };
            self.left = self.left.saturating_sub(slice.len());
            memory.resize(slice.len());
            let is_part = self.left > 0;
            let response =
                encode::response(self.header, self.watch_id, is_part, memory.attach(slice));
            if is_part {
                return Ok((response, Some(self)));
            }
            let _watcher_is_gone = self.completed.send(());
            return Ok((response, None));
        }
        Err(status::unexpected())
    }
}

/// Reads the next slice, and encodes the events that pass the range and the filters of `spec`.
fn read(events: &mut LongEvents, spec: &Spec, bytes: usize) -> Result<Bytes, Unreadable> {
    let slice: Vec<Event> = events.read(bytes, &mut |event| {
        Wanted::by(spec.range.contains(event.key).then_some(spec), event.is_delete)
    })?;
    Ok(encode::events(&slice, spec.prev_kv))
}
