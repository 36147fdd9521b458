//! Queues the requests of one watch stream to create watchers while a rate limit delays them. The
//! queue is bounded in bytes.

use std::collections::{BTreeMap, BTreeSet};

use metastore_domain::kv::key::detached;
use metastore_messages::etcdserverpb as pb;

use crate::api::limits::Share;

/// When the queue holds this many bytes, the stream is not read any further, so all its requests
/// wait. The limit allows more than 50,000 watchers with keys of a typical length.
const BYTES_MAX: usize = 16 << 20;

/// The delayed requests, in the order of their arrival.
#[derive(Debug)]
pub(super) struct DelayedCreates {
    /// The key is the arrival number of the request.
    creates: BTreeMap<u64, pb::WatchCreateRequest>,
    /// An index of the requests whose watch id the client has chosen: (watch id, arrival number).
    chosen: BTreeSet<(i64, u64)>,
    /// The arrival number of the newest request.
    arrivals: u64,
    /// Charges the queued requests to the member's memory budget.
    memory: Share,
}

impl DelayedCreates {
    pub(super) fn new(memory: Share) -> Self {
        Self { creates: BTreeMap::new(), chosen: BTreeSet::new(), arrivals: 0, memory }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.creates.is_empty()
    }

    /// Whether the stream may be read further. An empty queue always accepts a request.
    pub(super) fn has_space(&self) -> bool {
        self.is_empty() || (self.memory.bytes() < BYTES_MAX && self.memory.is_ample())
    }

    /// Appends a request. Its keys are copied, because they are slices of a receive buffer and
    /// would keep that whole buffer in memory.
    pub(super) fn push(&mut self, mut create: pb::WatchCreateRequest) {
        create.key = detached(&create.key);
        create.range_end = detached(&create.range_end);
        self.memory.resize(self.memory.bytes() + estimated_bytes(&create));
        self.arrivals += 1;
        if create.watch_id != 0 {
            self.chosen.insert((create.watch_id, self.arrivals));
        }
        self.creates.insert(self.arrivals, create);
    }

    pub(super) fn pop(&mut self) -> Option<pb::WatchCreateRequest> {
        self.remove(*self.creates.keys().next()?)
    }

    /// Removes and returns the waiting request with this client-chosen id. The id 0 never matches.
    pub(super) fn take(&mut self, watch_id: i64) -> Option<pb::WatchCreateRequest> {
        let (_, arrival) = *self.chosen.range((watch_id, 0)..=(watch_id, u64::MAX)).next()?;
        self.remove(arrival)
    }

    fn remove(&mut self, arrival: u64) -> Option<pb::WatchCreateRequest> {
        let create = self.creates.remove(&arrival)?;
        self.chosen.remove(&(create.watch_id, arrival));
        self.memory.resize(self.memory.bytes() - estimated_bytes(&create));
        Some(create)
    }
}

/// Estimates the memory that a request takes.
fn estimated_bytes(create: &pb::WatchCreateRequest) -> usize {
    let pb::WatchCreateRequest { key, range_end, filters, .. } = create;
    size_of_val(create) + key.len() + range_end.len() + size_of_val(filters.as_slice())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::limits::{Budget, MemoryKind};

    fn empty() -> DelayedCreates {
        DelayedCreates::new(Budget::new(1 << 30).common_share(MemoryKind::Streams))
    }

    fn create(watch_id: i64, len: usize) -> pb::WatchCreateRequest {
        pb::WatchCreateRequest { watch_id, key: vec![7_u8; len].into(), ..Default::default() }
    }

    #[test]
    fn the_queue_holds_many_usual_watchers_or_few_large_ones() {
        for (len, expected) in [(100, 50_000..100_000), (1 << 20, 10..20)] {
            let mut delayed = empty();
            let mut count = 0;
            while delayed.has_space() {
                delayed.push(create(0, len));
                count += 1;
            }
            assert!(expected.contains(&count), "{count} with keys of {len} bytes");
            while delayed.pop().is_some() {}
            assert_eq!(delayed.memory.bytes(), 0);
        }
    }

    #[test]
    fn a_watcher_is_taken_by_the_id_that_its_client_has_chosen() {
        let mut delayed = empty();
        [0, 5, 6].into_iter().for_each(|watch_id| delayed.push(create(watch_id, 1)));
        assert!(delayed.take(0).is_none() && delayed.take(7).is_none());
        assert_eq!(delayed.take(5).map(|it| it.watch_id), Some(5));
        let rest = std::iter::from_fn(|| delayed.pop()).map(|it| it.watch_id);
        assert_eq!(rest.collect::<Vec<_>>(), [0, 6]);
    }
}
