//! Forms the responses that carry the events of one watcher. An [`Owner`] is the client's side of a
//! watcher: its stream, its options, and the events that are held back for it.
//!
//! Programs rely on the shape of etcd's responses: some read only the first event, some resume
//! after the header, and some ignore a response whose header is not newer than the previous one.
//! The headers of a stream must also never decrease.
//!
//! A watcher that is up to date gets each revision in its own response. That is impossible for a
//! watcher that starts in the past, because the response to its creation already had the newest
//! revision in its header. So its events are *gathered*: they are held back until they have reached
//! the revision of that header, and are then sent in one response.

use std::sync::Arc;
use std::time::Duration;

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

/// Gathered events are sent early if the stream's newest header has advanced for this long, and
/// their watcher has come no closer to it. Otherwise the other watchers of the stream could keep
/// them waiting for ever.
const OUTRUN_AFTER: Duration = Duration::from_secs(5);
/// Adjacent gathered chunks are copied into one chunk of up to this length, because each chunk is
/// sent as its own frame.
const COPIED_MAX: usize = 4 << 10;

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
    /// The memory of the watcher itself.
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
    /// An empty share of the memory for responses, from which long revisions reserve theirs.
    pub memory: Share,
}

/// What a response depends on, apart from its watcher.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment<'c> {
    pub context: &'c Context,
    /// An empty share of the memory for events, from which new chunks reserve theirs.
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
        if let Some(last) = self.chunks.pop_if(|last| last.len() + chunk.len() <= COPIED_MAX) {
            let mut both =
                ChunkBuilder::with_capacity(last.len() + chunk.len(), last.count() + chunk.count());
            both.append(&last);
            both.append(&chunk);
            chunk = both.finish(self.memory.another());
        }
        self.chunks.push(chunk);
        self.memory.resize(size_of::<Self>() + self.chunks.capacity() * size_of::<Chunk>());
    }

    /// Whether enough memory is free to gather more events. Less is required if the watcher is
    /// alone on its stream and its events would still fit into the outbox.
    fn may_grow(&self, is_alone: bool) -> bool {
        let fits_outbox = is_alone && self.bytes < outbox::bytes_max();
        let required = if fits_outbox { Supply::Moderate } else { Supply::Ample };
        self.memory.supply() >= required
    }
}

impl Owner {
    /// The lowest revision that the next header may contain. It is not below any earlier header of
    /// the stream. It is also newer than the watcher's previous header, if the store has a newer
    /// revision.
    pub(super) fn lowest_header(&self, now: Moment<'_>) -> i64 {
        let after_last_header = (self.last_header + 1).min(now.newest);
        self.outbox.revision().max(after_last_header)
    }

    /// Chooses and records the header of the next response. With that response, the watcher has all
    /// events up to `reached`.
    pub(super) fn next_header(&mut self, now: Moment<'_>, reached: i64) -> pb::ResponseHeader {
        self.last_header = self.outbox.advance_revision(reached.max(self.lowest_header(now)));
        header::at(now.context, self.last_header)
    }

    /// Sends each revision in its own response. None may be below [`Self::lowest_header`].
    pub(super) fn send_each(&mut self, now: Moment<'_>, mut chunk: Chunk) {
        if chunk.len() > self.fragment_bytes(now) {
            while let Some((revision, events)) = chunk.take_revision() {
                self.send(now, revision, [events]);
            }
        } else if let Some(last) = chunk.last_revision() {
            let header = self.next_header(now, last);
            self.outbox.push_revisions(header, self.watch_id, chunk);
        }
    }

    /// Sends the revisions of `chunk` in as few responses as possible, or gathers them. With
    /// `chunk`, the watcher has all events up to `reached`. `is_alone` says that the stream has no
    /// other watcher.
    pub(super) fn send_joined(
        &mut self,
        now: Moment<'_>,
        mut chunk: Chunk,
        reached: i64,
        is_alone: bool,
    ) {
        while let Some(next) = chunk.first_revision() {
            let Some(part) = chunk.take_fitting_revisions(BATCH_BYTES_MAX - self.gathered_bytes())
            else {
                // The next revision does not fit beside the gathered events, or not even alone.
                if self.gathered.is_some() {
                    self.send_gathered(now, next - 1);
                } else if let Some((revision, too_long)) = chunk.take_revision() {
                    self.send(now, revision, [too_long]);
                }
                continue;
            };
            // With `part`, the watcher has all events up to `until`. If that is still below the
            // next header, the last part waits for the events in between.
            let until = chunk.first_revision().map_or(reached, |next| next - 1);
            let is_last_part = chunk.count() == 0;
            let should_wait = is_last_part && until < self.lowest_header(now);
            if !should_wait && self.gathered.is_none() {
                self.send(now, until, [part]);
                continue;
            }
            let gathered = self.ensure_gathered(now, until);
            gathered.add(part);
            let keeps_gathering = should_wait && gathered.may_grow(is_alone);
            if !keeps_gathering {
                self.send_gathered(now, until);
            }
        }
    }

    /// Returns whether the gathered events should be sent, now that the watcher has all events up
    /// to `reached`. They are due if the watcher has caught up with the stream's headers, or if it
    /// is being outrun. To detect the latter, this takes a new sample every [`OUTRUN_AFTER`].
    pub(super) fn check_gathered_due(&mut self, now: Moment<'_>, reached: i64) -> bool {
        if reached >= self.lowest_header(now).min(now.newest) {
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
    pub(super) fn send_gathered(&mut self, now: Moment<'_>, reached: i64) {
        if let Some(gathered) = self.gathered.take() {
            self.send(now, reached, gathered.chunks);
        }
    }

    /// Sends one response, in fragments if it is long and the client accepts them.
    fn send(&mut self, now: Moment<'_>, reached: i64, chunks: impl IntoIterator<Item = Chunk>) {
        let header = self.next_header(now, reached);
        let mut chunks = chunks.into_iter().peekable();
        // Each iteration fills and queues one fragment.
        while chunks.peek().is_some() {
            let mut space = self.fragment_bytes(now);
            let mut parts = Vec::new();
            let mut count = 0;
            while let Some(chunk) = chunks.peek_mut() {
                // A fragment contains at least one event, however long that is.
                let events_min = if count == 0 { 1 } else { 0 };
                let Some(events) = chunk.take_events(space, events_min) else { break };
                space = space.saturating_sub(events.len());
                count += events.count();
                parts.push(events.bytes());
                if chunk.count() == 0 {
                    chunks.next();
                }
            }
            let mut parts = parts.into_iter();
            let Some(first) = parts.next() else { return };
            let is_part = chunks.peek().is_some();
            let mut response = encode::response(header, self.watch_id, is_part, first);
            response.rest.extend(parts);
            self.outbox.push_events(response, count);
        }
    }

    /// The most bytes of events in one message. There is no limit unless the client accepts
    /// fragments.
    fn fragment_bytes(&self, now: Moment<'_>) -> usize {
        if self.accepts_fragments {
            now.context.max_message_bytes().min(BATCH_BYTES_MAX)
        } else {
            usize::MAX
        }
    }

    fn ensure_gathered(&mut self, now: Moment<'_>, reached: i64) -> &mut Gathered {
        self.gathered.get_or_insert_with(|| {
            Box::new(Gathered {
                chunks: Vec::new(),
                bytes: 0,
                memory: now.memory.another(),
                last_sample: LagSample::of(&self.outbox, reached),
            })
        })
    }

    fn gathered_bytes(&self) -> usize {
        self.gathered.as_ref().map_or(0, |gathered| gathered.bytes)
    }
}
