//! The events that a round (`round.rs`) offers to a group of watchers. Each watcher takes as many
//! of them as its stream has space for, and all watchers share one encoding.

use std::cell::{Cell, RefCell};

use metastore_domain::Event;
use metastore_domain::watch::Pending;

use super::chunk::Chunk;
use super::encode;
use super::owner::ResponseInputs;
use crate::api::limits::Share;
use crate::api::worker::context::Context;
use crate::replica::read::watch_hub::Delivery;

/// A pass joins the revisions of a watcher if it has found more than this many, so that a slow
/// client can catch up. etcd also queues 128 responses before it joins any.
const SEPARATE_REVISIONS_MAX: usize = 128;

/// The events that a group of watchers with the same range and filters can take in this round.
pub(super) struct Offer<'e> {
    pub delivery: Delivery<'e>,
    /// The first events in encoded form: as many as any stream has taken so far.
    encoded: RefCell<Option<Chunk>>,
    /// The largest space of any stream that had only this offer. Other such streams may take as
    /// much, because those events are already encoded and need no more memory.
    shared_space: Cell<usize>,
    /// The number of events that were taken, summed over all watchers of the offer.
    taken: Cell<usize>,
}

impl<'e> Offer<'e> {
    pub(super) fn new(delivery: Delivery<'e>) -> Self {
        Self {
            delivery,
            encoded: RefCell::new(None),
            shared_space: Cell::new(0),
            taken: Cell::new(0),
        }
    }

    /// Records the `space` of a stream that has only this offer. Returns the largest such space so
    /// far, which the stream may use.
    pub(super) fn widen_shared_space(&self, space: usize) -> usize {
        self.shared_space.update(|shared| shared.max(space));
        self.shared_space.get()
    }

    pub(super) fn add_taken(&self, count: usize) {
        self.taken.update(|taken| taken + count);
    }

    pub(super) fn taken_count(&self) -> usize {
        self.taken.get()
    }

    pub(super) fn pending(&self) -> Pending<'_> {
        Pending { events: &self.delivery.events, prev_kv: self.delivery.spec.prev_kv }
    }

    /// Deducts whole revisions from `space` until it is used up. Returns their number of events.
    pub(super) fn deduct_fitting(&self, space: &mut usize) -> usize {
        let first_index = 0;
        let revision_max = i64::MAX;
        self.pending().take(first_index, revision_max, space)
    }

    pub(super) fn revision_at(&self, index: usize) -> Option<i64> {
        self.delivery.events.get(index).map(|event| event.at.main)
    }

    pub(super) fn has_many_revisions(&self) -> bool {
        let mut revisions = self.delivery.events.chunk_by(|one, next| one.at.main == next.at.main);
        revisions.nth(SEPARATE_REVISIONS_MAX).is_some()
    }

    /// Returns the first `count` events in encoded form. An earlier encoding is reused if it is
    /// long enough.
    pub(super) fn encode_first(&self, now: ResponseInputs<'_>, count: usize) -> Chunk {
        let mut encoded = self.encoded.borrow_mut();
        if encoded.as_ref().is_some_and(|chunk| chunk.count() < count) {
            *encoded = None;
        }
        let events = self.delivery.events.get(..count).unwrap_or_default();
        let prev_kv = self.delivery.spec.prev_kv;
        encoded
            .get_or_insert_with(|| {
                encode_with_values(now.context, events, prev_kv, now.memory.empty_like())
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
