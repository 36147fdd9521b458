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
//! (`owner.rs`).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use metastore_domain::Event;
use metastore_domain::watch::{Pending, Run, StreamId, WatcherId, interleave};

use super::chunk::Chunk;
use super::encode;
use super::outbox::{self, Outbox};
use super::owner::{Moment, Owner};
use crate::api::limits::{Client, SMALL_MESSAGE_BYTES, Share, Supply};
use crate::api::worker::context::Context;
use crate::replica::read::watch_hub::{Delivery, WatchHub};

/// A pass joins the revisions of a watcher if it has found more than this many, so that a slow
/// client can catch up. etcd also queues 128 responses before it joins any.
const SEPARATE_REVISIONS_MAX: usize = 128;

/// A stream that has watchers.
#[derive(Debug)]
pub(super) struct Stream {
    pub outbox: Arc<Outbox>,
    pub client: Arc<Client>,
    pub watchers: usize,
    /// A watcher that was up to date lags because the outbox was full. While it can still get each
    /// revision in its own response, the stream's other watchers must not overtake it.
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
    pub now: Moment<'r>,
    pub hub: &'r mut WatchHub,
    pub owners: &'r mut BTreeMap<WatcherId, Owner>,
    pub streams: &'r mut BTreeMap<StreamId, Stream>,
    pub gathering: &'r mut BTreeSet<WatcherId>,
    pub origin: Origin,
    /// An empty share that may use the reserve for small messages.
    pub reserve: &'r Share,
}

/// The events that a group of watchers with the same range and filters can take in this round.
struct Offer<'e> {
    delivery: Delivery<'e>,
    /// The first events in encoded form: as many as any stream has taken so far.
    encoded: RefCell<Option<Chunk>>,
    /// The largest space of any stream that had only this offer. Other such streams may take as
    /// much, because those events are already encoded and need no more memory.
    shared_space: Cell<usize>,
    /// The number of events that were taken, summed over all watchers of the offer.
    taken: Cell<usize>,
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
        let offers: Vec<_> = deliveries
            .map(|delivery| Offer {
                delivery,
                encoded: RefCell::new(None),
                shared_space: Cell::new(0),
                taken: Cell::new(0),
            })
            .collect();

        let recipients = self.recipients(&offers);
        let memory = self.now.memory;
        for of_stream in recipients.chunk_by(|one, next| one.stream == next.stream) {
            let supply = memory.supply();
            // New chunks take their memory from `self.now.memory`, which is chosen for each stream.
            let uses_reserve = supply == Supply::Exhausted && self.origin == Origin::Live;
            self.now.memory = if uses_reserve { self.reserve } else { memory };
            self.send_to_stream(of_stream, supply);
        }

        // All threads share the counter, so it is updated once for a round.
        let taken: usize = offers.iter().map(|offer| offer.taken.get()).sum();
        if taken > 0 {
            self.now.context.telemetry.metrics.events.inc_by(taken as u64);
        }
    }

    /// Lists the watchers that have events in this round, sorted by stream. Within a stream, the
    /// joined watchers come last.
    fn recipients<'o>(&self, offers: &'o [Offer<'o>]) -> Vec<Recipient<'o>> {
        let mut recipients = Vec::new();
        for offer in offers {
            let Some(first) = offer.revision_at(0) else { continue };
            let is_backlog = self.origin != Origin::Live && offer.has_many_revisions();
            for id in offer.delivery.watchers.iter().copied() {
                let Some(owner) = self.owners.get(&id) else { continue };
                let is_late = owner.gathered.is_some() || first < owner.lowest_header(self.now);
                let is_joined = is_backlog || is_late;
                recipients.push(Recipient { stream: owner.outbox.id(), is_joined, id, offer });
            }
        }
        // The sort is stable, so of the joined watchers the one with the oldest event stays first.
        recipients.sort_by_key(|it| (it.stream, it.is_joined));
        recipients
    }

    /// Sends events to the recipients of one stream. A stream that accepts no events gets a space
    /// of 0, so that its watchers are still recorded as lagging.
    fn send_to_stream(&mut self, recipients: &[Recipient<'_>], supply: Supply) {
        let Some(stream) = recipients.first().map(|it| it.stream) else { return };
        let takes_events = self.check_takes_events(stream, supply);
        let mut space = if takes_events { self.grant_space(recipients, supply) } else { 0 };

        let first_joined = recipients.partition_point(|recipient| !recipient.is_joined);
        let (separate, joined) = recipients.split_at(first_joined);
        // Joined revisions come last, because their header is the newest of the round.
        self.send_each(separate, &mut space);
        for recipient in joined {
            self.send_joined(recipient, &mut space);
        }
    }

    /// The bytes that a stream takes in this round. The last revision may exceed them.
    fn grant_space(&self, recipients: &[Recipient<'_>], supply: Supply) -> usize {
        let space = match supply {
            Supply::Exhausted if self.origin == Origin::Live && self.fit_reserve(recipients) => {
                SMALL_MESSAGE_BYTES
            }
            Supply::Exhausted => 0,
            _ => outbox::bytes_for(supply),
        };
        // A stream with a single recipient also gets what is already encoded for other streams.
        let [Recipient { offer, .. }] = recipients else { return space };
        offer.shared_space.update(|shared| shared.max(space));
        offer.shared_space.get()
    }

    /// Whether all events for these watchers fit into the memory that is reserved for small
    /// messages. Watchers that are up to date thus get short events even if lagging watchers hold
    /// all other memory.
    fn fit_reserve(&self, recipients: &[Recipient<'_>]) -> bool {
        let mut left = SMALL_MESSAGE_BYTES;
        for recipient in recipients {
            recipient.offer.take_fitting(&mut left);
        }
        left > 0 && self.reserve.can_grow(SMALL_MESSAGE_BYTES - left)
    }

    /// Returns whether the stream accepts events in this round. It does not if its outbox is full,
    /// or if the events would overtake a watcher that lags because of an overflow. This clears
    /// `has_overflowed` once no such watcher remains, and the round has reached the newest
    /// revision.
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
            stream.has_overflowed = until < self.now.newest;
        }
        stream.outbox.has_space(supply)
    }

    /// Sends each revision in its own response to these watchers of one stream, in the order of the
    /// revisions, until `space` is used up.
    fn send_each(&mut self, recipients: &[Recipient<'_>], space: &mut usize) {
        // The usual case requires no allocation.
        if let [only] = recipients {
            let count = only.offer.take_fitting(space);
            self.send_run(only, 0..count, count);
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
                self.send_run(recipient, events, *count);
            }
        }
        for (recipient, count) in recipients.iter().zip(taken) {
            self.record_taken_separately(recipient, count);
        }
    }

    /// Sends some of the `count` events that the watcher takes in this round.
    fn send_run(&mut self, recipient: &Recipient<'_>, events: Range<usize>, count: usize) {
        if count > 0
            && let Some(owner) = self.owners.get_mut(&recipient.id)
        {
            owner.got_events = true;
            owner.send_each(self.now, recipient.offer.encode_first(self.now, count).slice(events));
        }
    }

    /// Calls [`Self::record_taken`], and marks the stream as overflowed if the watcher now lags.
    fn record_taken_separately(&mut self, recipient: &Recipient<'_>, count: usize) {
        let lags = self.record_taken(recipient, count).is_some();
        if lags && let Some(stream) = self.streams.get_mut(&recipient.stream) {
            stream.has_overflowed = true;
        }
    }

    fn send_joined(&mut self, recipient: &Recipient<'_>, space: &mut usize) {
        let Recipient { stream, id, offer, .. } = *recipient;
        let count = offer.take_fitting(space);
        let reached = match self.record_taken(recipient, count) {
            Some(next_needed) => next_needed - 1,
            None => offer.delivery.revision,
        };
        if count == 0 {
            return;
        }
        let now = self.now;
        let Some(owner) = self.owners.get_mut(&id) else { return };
        let is_alone = self.streams.get(&stream).is_some_and(|it| it.watchers == 1);
        owner.got_events = true;
        owner.send_joined(now, offer.encode_first(now, count), reached, is_alone);
        if owner.check_gathered_due(now, reached) {
            owner.send_gathered(now, reached);
        } else if owner.gathered.is_some() {
            self.gathering.insert(id);
        }
    }

    /// Records that the watcher has taken `count` events. If others remain, it lags, and this
    /// returns the revision that it needs next.
    fn record_taken(&mut self, recipient: &Recipient<'_>, count: usize) -> Option<i64> {
        recipient.offer.taken.update(|taken| taken + count);
        let next = recipient.offer.revision_at(count)?;
        self.hub.make_lag(recipient.id, next);
        Some(next)
    }
}

impl Offer<'_> {
    fn pending(&self) -> Pending<'_> {
        Pending { events: &self.delivery.events, prev_kv: self.delivery.spec.prev_kv }
    }

    /// Takes whole revisions while `space` is not used up. Returns the number of their events.
    fn take_fitting(&self, space: &mut usize) -> usize {
        let first_index = 0;
        let revision_max = i64::MAX;
        self.pending().take(first_index, revision_max, space)
    }

    fn revision_at(&self, index: usize) -> Option<i64> {
        self.delivery.events.get(index).map(|event| event.at.main)
    }

    fn has_many_revisions(&self) -> bool {
        let mut revisions = self.delivery.events.chunk_by(|one, next| one.at.main == next.at.main);
        revisions.nth(SEPARATE_REVISIONS_MAX).is_some()
    }

    /// Returns the first `count` events in encoded form. An earlier encoding is reused if it is
    /// long enough.
    fn encode_first(&self, now: Moment<'_>, count: usize) -> Chunk {
        let mut encoded = self.encoded.borrow_mut();
        if encoded.as_ref().is_some_and(|chunk| chunk.count() < count) {
            *encoded = None;
        }
        let events = self.delivery.events.get(..count).unwrap_or_default();
        let prev_kv = self.delivery.spec.prev_kv;
        encoded
            .get_or_insert_with(|| {
                encode_with_values(now.context, events, prev_kv, now.memory.another())
            })
            .slice(0..count)
    }
}

/// Encodes events. Previous values that the store keeps apart from their rows are read first.
fn encode_with_values(context: &Context, events: &[&Event], prev_kv: bool, memory: Share) -> Chunk {
    let lies_apart = |event: &&Event| {
        event.previous.as_ref().is_some_and(|version| version.fields().apart.is_some())
    };
    if !(prev_kv && events.iter().any(lies_apart)) {
        return encode::chunk(events, prev_kv, memory);
    }
    let misses = &context.admission.read_pools.misses;
    let whole = misses.track(|| context.replica.reader.with_previous_values(events));
    encode::chunk(&whole.iter().collect::<Vec<_>>(), prev_kv, memory)
}
