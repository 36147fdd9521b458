//! Forms the responses that carry the events of one watcher. An [`Owner`] is the client's side of a
//! watcher: its stream, its options, and the events that are held back for it.
//!
//! The header of each response contains a revision, and "header" here means that revision. Programs
//! rely on the shape of etcd's responses: some read only the first event, some resume after the
//! header, and some ignore a response whose header is not newer than the previous one. The headers
//! of a stream must also never decrease.
//!
//! A watcher that is up to date gets each revision in its own response, with that revision as the
//! header. A watcher that starts in the past cannot. If it is created at revision 100 and starts at
//! 90, its stream has already sent the header 100. A response with only revision 90 would have a
//! header of at least 100, and a client that resumed there would miss the revisions in between. So
//! the events are *gathered*: they are held back until they reach the header, and are then sent in
//! one response.
//!
//! A parameter `reached` is the revision up to which the watcher has all its events, counting those
//! that are passed in the same call.

use std::iter::Peekable;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metastore_messages::etcdserverpb as pb;
use tokio::time::Instant;

use super::chunk::{Chunk, ChunkBuilder};
use super::encode;
use super::outbox::{self, Outbox};
use crate::api::auth::audit::Actor;
use crate::api::limits::{Client, Share, Supply};
use crate::api::wire::response::BATCH_BYTES_MAX;
use crate::api::worker::context::Context;
use crate::api::worker::header;

/// The other watchers of a stream keep raising its header, so gathered events might never reach it.
/// They are sent anyway if their watcher has come no closer to a rising header within this time.
const OUTRUN_AFTER: Duration = Duration::from_secs(5);
/// Adjacent gathered chunks are copied into one chunk of up to this length, because each chunk is
/// sent as its own frame.
const MERGED_BYTES_MAX: usize = 4 << 10;

/// The stream of a watcher, and what the client has asked for.
#[derive(Debug)]
pub(super) struct Owner {
    pub outbox: Arc<Outbox>,
    pub stream_client: Arc<StreamClient>,
    pub watch_id: i64,
    /// Whether the client accepts a long response in several fragments.
    pub accepts_fragments: bool,
    pub progress_notify: bool,
    /// The watcher got events since the last progress notification was due.
    pub got_events: bool,
    /// The revision in the header of its last response with events, or of its creation.
    pub last_header: i64,
    pub gathered: Option<Box<Gathered>>,
    /// Charges the watcher itself to the memory budget, until the watcher is dropped.
    pub _memory: Share,
}

/// The client of a stream.
#[derive(Debug)]
pub(crate) struct StreamClient {
    pub actor: Actor,
    pub client: Arc<Client>,
    /// Whether this is etcd's Go client, which hides the reason why a running watcher was
    /// cancelled.
    pub is_go_client: bool,
    /// A share of the memory budget for responses. It stays empty, and serves to create the shares
    /// of revisions that have too many events for memory.
    pub memory: Share,
}

/// What a response depends on, apart from its watcher.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseInputs<'c> {
    pub context: &'c Context,
    /// A share of the memory budget for events. It stays empty, and serves to create the shares of
    /// new chunks, with [`Share::empty_like`].
    pub memory: &'c Share,
    /// The newest revision whose events the worker has passed to its watchers.
    pub newest: i64,
}

/// Encoded events that wait to be sent in one response.
#[derive(Debug)]
pub(super) struct Gathered {
    /// Other watchers may share these chunks.
    chunks: Vec<Chunk>,
    bytes: usize,
    memory: Share,
    last_sample: LagSample,
}

/// How far a watcher was behind the newest header of its stream.
#[derive(Debug, Clone, Copy)]
struct LagSample {
    at: Instant,
    stream_header: i64,
    revisions_behind: i64,
}

impl LagSample {
    fn of(outbox: &Outbox, reached: i64) -> Self {
        let stream_header = outbox.revision();
        Self { at: Instant::now(), stream_header, revisions_behind: stream_header - reached }
    }
}

impl Gathered {
    fn add(&mut self, mut chunk: Chunk) {
        self.bytes += chunk.len();
        if let Some(last) = self.chunks.pop_if(|last| last.len() + chunk.len() <= MERGED_BYTES_MAX)
        {
            let mut both =
                ChunkBuilder::with_capacity(last.len() + chunk.len(), last.count() + chunk.count());
            both.append(&last);
            both.append(&chunk);
            chunk = both.finish(self.memory.empty_like());
        }
        self.chunks.push(chunk);
        self.memory.resize(size_of::<Self>() + self.chunks.capacity() * size_of::<Chunk>());
    }

    /// Whether enough memory is free to gather more events. That normally requires an ample supply.
    /// A moderate one suffices if the watcher is alone on its stream, and its gathered events are
    /// no more than the stream's outbox could hold.
    fn may_grow(&self, is_alone: bool) -> bool {
        let fits_outbox = is_alone && self.bytes < outbox::bytes_max();
        let required = if fits_outbox { Supply::Moderate } else { Supply::Ample };
        self.memory.supply() >= required
    }
}

/// The encoded events of one message. A response that is not split consists of one fragment.
struct Fragment {
    slices: Vec<Bytes>,
    event_count: usize,
}

impl Fragment {
    /// Removes as many events from the front of `chunks` as fit into `space` bytes, but at least
    /// one, however long it is.
    fn take(chunks: &mut Peekable<impl Iterator<Item = Chunk>>, mut space: usize) -> Self {
        let mut slices = Vec::new();
        let mut event_count = 0;
        while let Some(chunk) = chunks.peek_mut() {
            let events_min = if event_count == 0 { 1 } else { 0 };
            let Some(events) = chunk.take_events(space, events_min) else { break };
            space = space.saturating_sub(events.len());
            event_count += events.count();
            slices.push(events.bytes());
            if chunk.count() == 0 {
                chunks.next();
            }
        }
        Self { slices, event_count }
    }
}

impl Owner {
    /// The lowest revision that the next header may contain. It is not below any earlier header of
    /// the stream. It is also newer than the watcher's previous header, if the store has a newer
    /// revision.
    pub(super) fn lowest_header(&self, inputs: ResponseInputs<'_>) -> i64 {
        let after_last_header = (self.last_header + 1).min(inputs.newest);
        self.outbox.revision().max(after_last_header)
    }

    /// Chooses and records the header of the next response.
    pub(super) fn next_header(
        &mut self,
        inputs: ResponseInputs<'_>,
        reached: i64,
    ) -> pb::ResponseHeader {
        self.last_header = self.outbox.advance_revision(reached.max(self.lowest_header(inputs)));
        header::at(inputs.context, self.last_header)
    }

    /// Sends each revision in its own response. None may be below [`Self::lowest_header`].
    pub(super) fn send_each(&mut self, inputs: ResponseInputs<'_>, mut chunk: Chunk) {
        let may_need_fragments = chunk.len() > self.fragment_bytes(inputs);
        if may_need_fragments {
            while let Some((revision, events)) = chunk.take_revision() {
                self.send(inputs, revision, [events]);
            }
        } else if let Some(last) = chunk.last_revision() {
            let header = self.next_header(inputs, last);
            self.outbox.push_revisions(header, self.watch_id, chunk);
        }
    }

    /// Sends the revisions of `chunk` in as few responses as possible, or gathers them. `is_alone`
    /// says that the stream has no other watcher.
    pub(super) fn send_joined(
        &mut self,
        inputs: ResponseInputs<'_>,
        mut chunk: Chunk,
        reached: i64,
        is_alone: bool,
    ) {
        while let Some(first_revision) = chunk.first_revision() {
            let space = BATCH_BYTES_MAX - self.gathered_bytes();
            if let Some(part) = chunk.take_fitting_revisions(space) {
                let part_reached = chunk.first_revision().map_or(reached, |next| next - 1);
                let is_last_part = chunk.count() == 0;
                if is_last_part && part_reached < self.lowest_header(inputs) {
                    self.gather(inputs, part, part_reached, is_alone);
                } else {
                    self.send_with_gathered(inputs, part, part_reached);
                }
            } else if self.gathered.is_some() {
                // The first revision does not fit beside the gathered events, so make room for it.
                self.send_gathered(inputs, first_revision - 1);
            } else if let Some((revision, events)) = chunk.take_revision() {
                // The first revision exceeds the limit by itself.
                self.send(inputs, revision, [events]);
            }
        }
    }

    /// Holds `events` back for a later response. If memory is short, sends all gathered events now.
    fn gather(&mut self, inputs: ResponseInputs<'_>, events: Chunk, reached: i64, is_alone: bool) {
        let gathered = self.ensure_gathered(inputs, reached);
        gathered.add(events);
        if !gathered.may_grow(is_alone) {
            self.send_gathered(inputs, reached);
        }
    }

    /// Sends one response with the gathered events, if there are any, followed by `events`.
    fn send_with_gathered(&mut self, inputs: ResponseInputs<'_>, events: Chunk, reached: i64) {
        if let Some(gathered) = &mut self.gathered {
            gathered.add(events);
            self.send_gathered(inputs, reached);
        } else {
            self.send(inputs, reached, [events]);
        }
    }

    /// Returns whether the gathered events should be sent. They are due if the watcher has caught
    /// up with the stream's header, or if it comes no closer to it. To detect the latter, this
    /// takes a new sample every [`OUTRUN_AFTER`].
    pub(super) fn check_gathered_due(&mut self, inputs: ResponseInputs<'_>, reached: i64) -> bool {
        // The watcher cannot get further than the newest revision that its worker knows.
        let target = self.lowest_header(inputs).min(inputs.newest);
        if reached >= target {
            return true;
        }
        let Some(gathered) = &mut self.gathered else { return false };
        if gathered.last_sample.at.elapsed() < OUTRUN_AFTER {
            return false;
        }
        let sample = LagSample::of(&self.outbox, reached);
        let before = std::mem::replace(&mut gathered.last_sample, sample);
        let stream_has_advanced = sample.stream_header > before.stream_header;
        let is_no_closer = sample.revisions_behind >= before.revisions_behind;
        stream_has_advanced && is_no_closer
    }

    /// Sends the gathered events, if there are any.
    pub(super) fn send_gathered(&mut self, inputs: ResponseInputs<'_>, reached: i64) {
        if let Some(gathered) = self.gathered.take() {
            self.send(inputs, reached, gathered.chunks);
        }
    }

    /// Sends one response, in fragments if it is long and the client accepts them.
    fn send(
        &mut self,
        inputs: ResponseInputs<'_>,
        reached: i64,
        chunks: impl IntoIterator<Item = Chunk>,
    ) {
        let header = self.next_header(inputs, reached);
        let mut chunks = chunks.into_iter().peekable();
        while chunks.peek().is_some() {
            let Fragment { slices, event_count } =
                Fragment::take(&mut chunks, self.fragment_bytes(inputs));
            let mut slices = slices.into_iter();
            let Some(first) = slices.next() else { return };
            let has_more_fragments = chunks.peek().is_some();
            let mut response = encode::response(header, self.watch_id, has_more_fragments, first);
            response.rest.extend(slices);
            self.outbox.push_events(response, event_count);
        }
    }

    /// The most bytes of events in one message. There is no limit unless the client accepts
    /// fragments.
    fn fragment_bytes(&self, inputs: ResponseInputs<'_>) -> usize {
        if self.accepts_fragments {
            inputs.context.max_message_bytes().min(BATCH_BYTES_MAX)
        } else {
            usize::MAX
        }
    }

    fn ensure_gathered(&mut self, inputs: ResponseInputs<'_>, reached: i64) -> &mut Gathered {
        self.gathered.get_or_insert_with(|| {
            Box::new(Gathered {
                chunks: Vec::new(),
                bytes: 0,
                memory: inputs.memory.empty_like(),
                last_sample: LagSample::of(&self.outbox, reached),
            })
        })
    }

    fn gathered_bytes(&self) -> usize {
        self.gathered.as_ref().map_or(0, |gathered| gathered.bytes)
    }
}
