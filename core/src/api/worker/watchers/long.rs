//! Sends a *long revision*, which has too many events to be kept in memory.
//!
//! For example, a delete of all keys is one revision. A watcher gets a revision in one message, and
//! gRPC sends the length of a message first. So the events are read twice, in slices:
//!
//! * [`Measuring`] reads them once for all watchers, to find the length of each watcher's message.
//! * They are read again for each watcher while its client receives the message, but only from the
//!   watcher's first event to its last. A watcher that accepts fragments gets a message for each
//!   slice ([`Fragments`]), and any other watcher gets one message ([`single_response`]).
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
use crate::api::wire::response::{BATCH_BYTES_MAX, DeferredParts, EncodedResponse};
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
    tallies: HashMap<GroupId, Tally>,
    /// The bytes that are still available for keeping events in memory. All groups share them.
    spare_bytes: usize,
    events: LongEvents,
}

/// The events that have been found so far for one group of watchers with the same range and
/// filters.
#[derive(Debug)]
struct Tally {
    /// The encoded length of all events.
    total_bytes: usize,
    longest_event_bytes: usize,
    count: u64,
    /// The positions of the first and the last event.
    first: Revision,
    last: Revision,
    /// The events, unless there was no space for one of them.
    kept: Option<ChunkBuilder>,
}

impl Tally {
    fn new(at: Revision) -> Self {
        Self {
            total_bytes: 0,
            longest_event_bytes: 0,
            count: 0,
            first: at,
            last: at,
            kept: Some(ChunkBuilder::default()),
        }
    }

    /// Counts an event, and keeps it if it fits into `spare_bytes`. If it does not fit, the group
    /// drops all events that it has kept, and returns their bytes to `spare_bytes`.
    fn add(&mut self, event: &Event, prev_kv: bool, spare_bytes: &mut usize) {
        let len = encode::event_field_len(event, prev_kv);
        if len > *spare_bytes && self.kept.is_some() {
            self.kept = None;
            *spare_bytes += self.total_bytes;
        }
        if let Some(kept) = &mut self.kept {
            *spare_bytes -= len;
            encode::push(kept, event, prev_kv);
        }
        self.total_bytes += len;
        self.longest_event_bytes = self.longest_event_bytes.max(len);
        self.count += 1;
        self.last = event.at;
    }
}

/// The events for watchers with the same range and filters.
#[derive(Debug)]
pub(super) struct Measured {
    pub watchers: Vec<WatcherId>,
    pub spec: Spec,
    /// The encoded length of all events.
    pub total_bytes: usize,
    pub longest_event_bytes: usize,
    pub count: u64,
    pub events: LongEvents,
    /// The same events, if they fit into memory.
    pub kept: Option<Chunk>,
}

/// The state of a [`Measuring`] after it has read a slice.
pub(super) enum Step {
    MoreSlices,
    Finished,
}

impl Measuring {
    pub(crate) fn new(LongRevision { events, watchers }: LongRevision) -> Self {
        let mut registry = Registry::default();
        for (spec, id) in &watchers {
            registry.add(spec, *id);
        }
        let watchers = watchers.into_iter().map(|(_, id)| id).collect();
        Self { watchers, registry, tallies: HashMap::new(), spare_bytes: BATCH_BYTES_MAX, events }
    }

    pub(super) fn revision(&self) -> i64 {
        self.events.revision()
    }

    /// Reads a slice, and adds its events to the tallies of the groups that want them.
    pub(super) fn step(&mut self) -> Result<Step, Unreadable> {
        let Self { registry, tallies, spare_bytes, events, .. } = self;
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
                    let tally = tallies.entry(*id).or_insert_with(|| Tally::new(event.at));
                    tally.add(event, spec.prev_kv, spare_bytes);
                }
            }
        }
        Ok(if events.has_more() { Step::MoreSlices } else { Step::Finished })
    }

    /// Returns the result for each group of watchers. Call this after the last slice. A group
    /// keeps its events only if `memory`'s budget has room for them.
    pub(super) fn finish(&mut self, memory: &Share) -> Vec<Measured> {
        let mut measured = Vec::new();
        for (id, Tally { total_bytes, longest_event_bytes, count, first, last, kept }) in
            self.tallies.drain()
        {
            let Some(spec) = self.registry.spec(id).cloned() else { continue };
            let watchers = self.registry.watchers(id).collect();
            let kept = match kept {
                Some(kept) if memory.can_grow(total_bytes) => {
                    Some(kept.finish(memory.empty_like()))
                }
                _ => None,
            };
            let events = self.events.between(first, last);
            measured.push(Measured {
                watchers,
                spec,
                total_bytes,
                longest_event_bytes,
                count,
                events,
                kept,
            });
        }
        measured
    }
}

/// A response whose events are read while it is sent.
pub(super) fn single_response(
    header: pb::ResponseHeader,
    watch_id: i64,
    group: &Measured,
    memory: Share,
) -> EncodedResponse {
    let mut events = group.events.clone();
    let spec = group.spec.clone();
    let next = move |bytes| {
        if !events.has_more() {
            return Ok(None);
        }
        read_encoded(&mut events, &spec, bytes)
            .map(Some)
            .map_err(|error| status::unreadable(&error))
    };
    let is_part = false;
    let response = encode::response(header, watch_id, is_part, Bytes::new());
    EncodedResponse {
        later: Some(DeferredParts {
            len: group.total_bytes,
            longest: group.longest_event_bytes,
            next: Box::new(next),
        }),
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
    pub unsent_bytes: usize,
    pub longest_event_bytes: usize,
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
            // A slice may exceed `bytes` by one event.
            let memory = self
                .memory
                .empty_like()
                .wait_for(bytes + self.longest_event_bytes, Turn::Begins)
                .await;
            let mut memory = memory.ok_or(status::TIMED_OUT)?;
            let context = Arc::clone(&self.context);
            let pools = &context.admission.read_pools;
            // The read runs on a pool thread, so it takes `self` and gives it back.
            let read_slice = move || Ok((read_encoded(&mut self.events, &self.spec, bytes), self));
            let (slice, given_back) = pools.messages.read(None, read_slice).await?;
            self = given_back;
            let slice = match slice {
                Ok(slice) if slice.is_empty() => continue,
                Ok(slice) => slice,
                Err(Unreadable::Rejected(Rejection::Compacted { compacted, .. })) => {
                    return Ok((encode::compacted(self.header, self.watch_id, compacted), None));
                }
                Err(error) => return Err(status::unreadable(&error)),
            };
            self.unsent_bytes = self.unsent_bytes.saturating_sub(slice.len());
            memory.resize(slice.len());
            let is_part = self.unsent_bytes > 0;
            let response =
                encode::response(self.header, self.watch_id, is_part, memory.attach(slice));
            if is_part {
                return Ok((response, Some(self)));
            }
            // Sending fails only if the receiver has been dropped.
            let _unheard = self.completed.send(());
            return Ok((response, None));
        }
        // The events have ended before they reached the length that was measured.
        Err(status::unexpected())
    }
}

/// Reads the next slice, and encodes the events that pass the range and the filters of `spec`.
fn read_encoded(events: &mut LongEvents, spec: &Spec, bytes: usize) -> Result<Bytes, Unreadable> {
    let slice: Vec<Event> = events.read(bytes, &mut |event| {
        Wanted::by(spec.range.contains(event.key).then_some(spec), event.is_delete)
    })?;
    Ok(encode::events(&slice, spec.prev_kv))
}
