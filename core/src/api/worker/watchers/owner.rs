//! The client's side of a watcher: its stream, and the responses that carry its events.
//!
//! Programs rely on the shape of etcd's responses: some read only the first event, some resume
//! after the header, and some ignore a response whose header is not newer than the previous one.
//! The headers of a stream must also never decrease.
//!
//! A watcher that is up to date gets each revision in its own response. A watcher that starts in
//! the past cannot, because its creation has already reported the newest revision. Its events are
//! gathered into one response until they have reached the revision of that header.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::chunk::{Boundary, Chunk};
use super::encode;
use super::outbox::{self, Outbox};
use crate::api::auth::audit::Actor;
use crate::api::limits::Share;
use crate::api::wire::response::{BATCH_BYTES_MAX, EncodedResponse};
use crate::api::worker::context::Context;
use crate::api::worker::header;

/// Gathered events wait at most this long for a stream whose other watchers keep moving ahead.
const CHASE_MAX: Duration = Duration::from_secs(1);

/// The stream of a watcher, and what the client has asked for.
#[derive(Debug)]
pub(super) struct Owner {
    pub outbox: Arc<Outbox>,
    pub holder: Arc<Holder>,
    pub watch_id: i64,
    pub fragments: bool,
    pub progress_notify: bool,
    /// The watcher got events since the last progress notification was due.
    pub got_events: bool,
    /// The revision in the header of its last response with events, or of its creation.
    pub revision: i64,
    pub gathered: Option<Box<Gathered>>,
}

/// The client of a stream.
#[derive(Debug)]
pub(crate) struct Holder {
    pub actor: Actor,
    /// etcd's Go client hides the reason why a running watcher was cancelled.
    pub is_go_client: bool,
    /// An empty share of the memory for streams.
    pub memory: Share,
}

/// What a response depends on, apart from its watcher.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment<'c> {
    pub context: &'c Context,
    /// The revision of the hub.
    pub newest: i64,
}

/// Encoded events that wait to be sent in one response.
#[derive(Debug)]
pub(super) struct Gathered {
    bytes: Vec<u8>,
    boundaries: Vec<Boundary>,
    memory: Share,
    /// When the first event was added, and the lowest header at that time.
    since: Instant,
    lowest_header: i64,
}

impl Gathered {
    /// Returns whether the events were charged to the client. They are not if memory is scarce.
    fn add(&mut self, chunk: &Chunk) -> bool {
        self.boundaries.extend(chunk.boundaries_at(self.bytes.len()));
        self.bytes.extend_from_slice(&chunk.bytes());
        let bytes = chunk.len() + chunk.count() * size_of::<Boundary>();
        self.memory.is_ample() && self.memory.grow(bytes)
    }
}

impl Owner {
    /// The lowest revision that the next header may contain. It is newer than the watcher's
    /// previous header, if the store has a newer revision.
    pub(super) fn lowest_header(&self, now: Moment<'_>) -> i64 {
        self.outbox.revision().max(now.newest.min(self.revision + 1))
    }

    /// The next response of the stream. With it the watcher has everything up to `revision`.
    /// `is_part` says that it is a fragment, and that another one follows.
    pub(super) fn response(
        &mut self,
        now: Moment<'_>,
        revision: i64,
        is_part: bool,
        events: Bytes,
    ) -> EncodedResponse {
        let revision = self.outbox.header_revision(revision.max(self.lowest_header(now)));
        if !is_part {
            self.revision = revision;
        }
        encode::response(header::at(now.context, revision), self.watch_id, is_part, events)
    }

    /// Sends each revision in its own response. None may be below [`Self::lowest_header`].
    pub(super) fn send_each(&mut self, now: Moment<'_>, mut chunk: Chunk) {
        if chunk.len() > self.fragment_bytes(now) {
            while let Some((revision, events)) = chunk.take_revision() {
                self.send(now, revision, events, None);
            }
        } else if let Some(last) = chunk.last_revision() {
            self.revision = self.outbox.header_revision(last);
            self.outbox.push_revisions(header::at(now.context, last), self.watch_id, chunk);
        }
    }

    /// Sends the revisions in as few responses as possible, or gathers them. With them the watcher
    /// has everything up to `reached`. `is_alone` says that the stream has no other watcher.
    pub(super) fn send_joined(
        &mut self,
        now: Moment<'_>,
        mut chunk: Chunk,
        reached: i64,
        is_alone: bool,
    ) {
        while let Some(next) = chunk.first_revision() {
            let Some(part) = chunk.take_revisions(BATCH_BYTES_MAX - self.gathered_bytes()) else {
                if self.gathered.is_some() {
                    self.send_gathered(now, next - 1);
                } else if let Some((revision, too_long)) = chunk.take_revision() {
                    self.send(now, revision, too_long, None);
                }
                continue;
            };
            let until = chunk.first_revision().map_or(reached, |next| next - 1);
            let lowest_header = self.lowest_header(now);
            let waits = until < lowest_header && chunk.count() == 0;
            if !waits && self.gathered.is_none() {
                self.send(now, until, part, None);
                continue;
            }
            let is_charged = self.gathered(lowest_header).add(&part);
            let fits_outbox = is_alone && self.gathered_bytes() < outbox::BYTES_MAX;
            if !(waits && (is_charged || fits_outbox)) {
                self.send_gathered(now, until);
            }
        }
    }

    /// Whether the gathered events should be sent, now that the watcher has everything up to
    /// `reached`.
    pub(super) fn is_gathered_due(&self, now: Moment<'_>, reached: i64) -> bool {
        let lowest_header = self.lowest_header(now);
        let is_outrun =
            |it: &Gathered| it.lowest_header < lowest_header && it.since.elapsed() >= CHASE_MAX;
        reached >= lowest_header.min(now.newest) || self.gathered.as_deref().is_some_and(is_outrun)
    }

    /// Sends the gathered events, if there are any.
    pub(super) fn send_gathered(&mut self, now: Moment<'_>, reached: i64) {
        if let Some(gathered) = self.gathered.take() {
            let Gathered { bytes, boundaries, memory, .. } = *gathered;
            self.send(now, reached, Chunk::new(bytes.into(), boundaries), Some(memory));
        }
    }

    /// Sends one response, in fragments if it is long and the client accepts them.
    fn send(&mut self, now: Moment<'_>, reached: i64, mut chunk: Chunk, mut memory: Option<Share>) {
        while let Some(events) = chunk.take_events(self.fragment_bytes(now)) {
            let is_part = chunk.count() > 0;
            let mut response = self.response(now, reached, is_part, events.bytes());
            response.memory = memory.take_if(|_| !is_part);
            self.outbox.push_events(response, events.count());
        }
    }

    fn fragment_bytes(&self, now: Moment<'_>) -> usize {
        match self.fragments {
            true => now.context.max_message_bytes().min(BATCH_BYTES_MAX),
            false => usize::MAX,
        }
    }

    fn gathered(&mut self, lowest_header: i64) -> &mut Gathered {
        self.gathered.get_or_insert_with(|| {
            Box::new(Gathered {
                bytes: Vec::new(),
                boundaries: Vec::new(),
                memory: self.holder.memory.another(),
                since: Instant::now(),
                lowest_header,
            })
        })
    }

    fn gathered_bytes(&self) -> usize {
        self.gathered.as_ref().map_or(0, |it| it.bytes.len())
    }
}
