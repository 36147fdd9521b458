//! A *round* puts a set of events into the outboxes of their watchers' streams. The events come
//! from one batch of writes, or from one *pass* that has read them from the store for lagging
//! watchers.
//!
//! A stream takes events in the order of their revisions until it is full, and its watchers lag
//! from there. Only the events that a stream takes are encoded, and only while there is memory for
//! them.
//!
//! A watcher normally gets each revision in a separate response. Its revisions are *joined* into
//! fewer responses if it has a large backlog, or if its stream has already sent a newer header
//! (`owner.rs`). In the latter case, its events are *gathered*: they are held back over several
//! rounds, until they reach the revision of that header.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use metastore_domain::watch::{Run, StreamId, WatcherId, interleave};

use super::offer::Offer;
use super::outbox::{self, Outbox};
use super::owner::{Owner, ResponseInputs};
use crate::api::limits::{Client, SMALL_MESSAGE_BYTES, Share, Supply};
use crate::replica::read::watch_hub::{Delivery, WatchHub};

/// A stream that has watchers.
#[derive(Debug)]
pub(super) struct Stream {
    pub outbox: Arc<Outbox>,
    pub client: Arc<Client>,
    pub watchers: usize,
    /// Whether a watcher that was up to date has begun to lag because the outbox was full. The
    /// stream's other watchers must then not overtake it. Otherwise the stream would send a newer
    /// header, and the watcher's revisions would have to be joined.
    pub has_overflowed: bool,
}

/// Where the events come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Live,
    /// A pass that has read up to this revision.
    Pass {
        until: i64,
    },
}

pub(super) struct Round<'r> {
    /// What all responses depend on: the context, the memory for events, and the newest revision.
    pub now: ResponseInputs<'r>,
    pub hub: &'r mut WatchHub,
    /// The client's side of each watcher, which forms its responses.
    pub owners: &'r mut BTreeMap<WatcherId, Owner>,
    pub streams: &'r mut BTreeMap<StreamId, Stream>,
    /// The watchers that may have gathered events.
    pub gathering: &'r mut BTreeSet<WatcherId>,
    pub origin: Origin,
    /// Draws on the memory that is reserved for small messages. See [`Self::uses_reserve`].
    pub reserve: &'r Share,
}

/// A watcher that has events in this round.
struct Recipient<'r> {
    stream: StreamId,
    is_joined: bool,
    id: WatcherId,
    offer: &'r Offer<'r>,
}

impl Round<'_> {
    pub(super) fn send<'e>(mut self, deliveries: impl Iterator<Item = Delivery<'e>>) {
        let offers: Vec<_> = deliveries.map(Offer::new).collect();
        let recipients = self.recipients(&offers);
        for of_stream in recipients.chunk_by(|one, next| one.stream == next.stream) {
            self.send_to_stream(of_stream);
        }

        // All threads share the counter, so it is updated once for a round.
        let taken: usize = offers.iter().map(Offer::taken_count).sum();
        if taken > 0 {
            self.now.context.telemetry.metrics.events.inc_by(taken as u64);
        }
    }

    /// Lists the watchers that have events in this round, sorted by stream. Within a stream, the
    /// joined watchers come last.
    fn recipients<'o>(&self, offers: &'o [Offer<'o>]) -> Vec<Recipient<'o>> {
        let mut recipients = Vec::new();
        for offer in offers {
            let Some(first_revision) = offer.revision_at(0) else { continue };
            let is_backlog = self.origin != Origin::Live && offer.has_many_revisions();
            for id in offer.delivery.watchers.iter().copied() {
                let Some(owner) = self.owners.get(&id) else { continue };
                let is_behind_headers =
                    owner.gathered.is_some() || first_revision < owner.lowest_header(self.now);
                let is_joined = is_backlog || is_behind_headers;
                recipients.push(Recipient { stream: owner.outbox.id(), is_joined, id, offer });
            }
        }
        // The sort is stable. The joined watchers of a stream thus keep the order of the
        // deliveries, in which the watcher with the oldest event comes first.
        recipients.sort_by_key(|it| (it.stream, it.is_joined));
        recipients
    }

    /// Sends events to the recipients of one stream. A stream that accepts no events gets a space
    /// of 0, so that its watchers are still recorded as lagging.
    fn send_to_stream(&mut self, recipients: &[Recipient<'_>]) {
        let supply = self.now.memory.supply();
        let Some(stream) = recipients.first().map(|it| it.stream) else { return };
        let takes_events = self.check_takes_events(stream, supply);
        let mut space = if takes_events { self.grant_space(recipients, supply) } else { 0 };
        // The events that are encoded for this stream take their memory from `now.memory`.
        let memory = if self.uses_reserve(supply) { self.reserve } else { self.now.memory };
        let now = ResponseInputs { memory, ..self.now };

        let first_joined = recipients.partition_point(|recipient| !recipient.is_joined);
        let (separate, joined) = recipients.split_at(first_joined);
        // Joined revisions come last, because their header is the newest of the round.
        self.send_each(now, separate, &mut space);
        for recipient in joined {
            self.send_joined(now, recipient, &mut space);
        }
    }

    /// Whether events are encoded in the memory that is reserved for small messages. Watchers that
    /// are up to date thus get short events even if lagging watchers hold all other memory.
    fn uses_reserve(&self, supply: Supply) -> bool {
        supply == Supply::Exhausted && self.origin == Origin::Live
    }

    /// Grants the bytes that a stream takes in this round. The last revision may exceed them.
    fn grant_space(&self, recipients: &[Recipient<'_>], supply: Supply) -> usize {
        let space = if supply != Supply::Exhausted {
            outbox::bytes_max_at(supply)
        } else if self.uses_reserve(supply) && self.events_fit_reserve(recipients) {
            SMALL_MESSAGE_BYTES
        } else {
            0
        };
        match recipients {
            [only] => only.offer.widen_shared_space(space),
            _ => space,
        }
    }

    /// Whether all events for these watchers fit into the memory for small messages.
    fn events_fit_reserve(&self, recipients: &[Recipient<'_>]) -> bool {
        let mut left = SMALL_MESSAGE_BYTES;
        for recipient in recipients {
            recipient.offer.deduct_fitting(&mut left);
        }
        left > 0 && self.reserve.can_grow(SMALL_MESSAGE_BYTES - left)
    }

    /// Updates [`Stream::has_overflowed`]. Returns `false` if the outbox is full, or if the events
    /// of this round would overtake a watcher that lags since an overflow.
    fn check_takes_events(&mut self, id: StreamId, supply: Supply) -> bool {
        let Some(stream) = self.streams.get_mut(&id) else { return false };
        if stream.has_overflowed {
            // The watchers that took part in a pass have already advanced beyond `until`, so they
            // do not count as lagging here.
            let until = match self.origin {
                Origin::Live => self.now.newest,
                Origin::Pass { until } => until,
            };
            if self.hub.lags_within(id, stream.outbox.revision()..=until) {
                return false;
            }
            let has_reached_newest = until >= self.now.newest;
            stream.has_overflowed = !has_reached_newest;
        }
        stream.outbox.has_space(supply)
    }

    /// Sends each revision in its own response to these watchers of one stream, in the order of the
    /// revisions, until `space` is used up.
    fn send_each(
        &mut self,
        now: ResponseInputs<'_>,
        recipients: &[Recipient<'_>],
        space: &mut usize,
    ) {
        // The usual case requires no allocation.
        if let [only] = recipients {
            let count = only.offer.deduct_fitting(space);
            let all_events = 0..count;
            self.send_run(now, only, all_events, count);
            self.record_taken_separately(only, count);
            return;
        }
        let pending: Vec<_> = recipients.iter().map(|it| it.offer.pending()).collect();
        let runs = interleave(&pending, space);
        // A run is a range of one watcher's events. The watcher's last run ends at the total that
        // it takes. That total is found first, so that its events are encoded only once.
        let mut taken = vec![0; recipients.len()];
        for run in &runs {
            if let Some(count) = taken.get_mut(run.watcher) {
                *count = run.events.end;
            }
        }
        for Run { watcher, events } in runs {
            if let Some(recipient) = recipients.get(watcher)
                && let Some(count) = taken.get(watcher)
            {
                self.send_run(now, recipient, events, *count);
            }
        }
        for (recipient, count) in recipients.iter().zip(taken) {
            self.record_taken_separately(recipient, count);
        }
    }

    /// Sends `events`, which is a part of the `total` events that the watcher takes in this round.
    fn send_run(
        &mut self,
        now: ResponseInputs<'_>,
        recipient: &Recipient<'_>,
        events: Range<usize>,
        total: usize,
    ) {
        if total > 0
            && let Some(owner) = self.owners.get_mut(&recipient.id)
        {
            owner.got_events = true;
            owner.send_each(now, recipient.offer.encode_first(now, total).slice(events));
        }
    }

    /// Calls [`Self::record_taken`], and marks the stream as overflowed if the watcher now lags.
    fn record_taken_separately(&mut self, recipient: &Recipient<'_>, count: usize) {
        let lags = self.record_taken(recipient, count).is_some();
        if lags && let Some(stream) = self.streams.get_mut(&recipient.stream) {
            stream.has_overflowed = true;
        }
    }

    /// Sends or gathers as many of the watcher's revisions as fit into `space`.
    fn send_joined(
        &mut self,
        now: ResponseInputs<'_>,
        recipient: &Recipient<'_>,
        space: &mut usize,
    ) {
        let Recipient { stream, id, offer, .. } = *recipient;
        let count = offer.deduct_fitting(space);
        // With these events, the watcher has everything up to the revision `reached`.
        let reached = match self.record_taken(recipient, count) {
            Some(first_missing) => first_missing - 1,
            None => offer.delivery.revision,
        };
        if count == 0 {
            return;
        }
        let Some(owner) = self.owners.get_mut(&id) else { return };
        let is_only_watcher = self.streams.get(&stream).is_some_and(|it| it.watchers == 1);
        owner.got_events = true;
        owner.send_joined(now, offer.encode_first(now, count), reached, is_only_watcher);
        if owner.check_gathered_due(now, reached) {
            owner.send_gathered(now, reached);
        } else if owner.gathered.is_some() {
            self.gathering.insert(id);
        }
    }

    /// Records that the watcher has taken `count` events. If others remain, it is made to lag,
    /// and the revision of the first remaining event is returned.
    fn record_taken(&mut self, recipient: &Recipient<'_>, count: usize) -> Option<i64> {
        recipient.offer.add_taken(count);
        let next = recipient.offer.revision_at(count)?;
        self.hub.make_lag(recipient.id, next);
        Some(next)
    }
}
