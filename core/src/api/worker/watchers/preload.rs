//! Keeps watchers from making their worker wait for the disk.
//!
//! While reads miss the page cache, a pool thread first reads the values that watchers need next,
//! and discards them. The worker then finds them in the page cache. A preload therefore decides
//! nothing: if a watcher starts or ends meanwhile, the worker at worst reads from the disk itself.
//!
//! Events arrive in *batches*, each with changes that became visible together. A batch waits in a
//! queue until the previous values (`prev_kv`) of its events are preloaded. Other responses cannot
//! overtake it: the responses to progress requests, creations and cancellations wait for the
//! revision of the *hub* (the index of the worker's watchers), which advances only at delivery.

use metastore_domain::Version;
use tokio::task::yield_now;

use super::watching::Watching;
use crate::api::worker::mailbox;

/// Batches are preloaded and delivered in groups. A group takes no further batch once its batches
/// and values have this size, because a watcher would lag if the group did not fit into its stream.
const GROUP_BYTES: usize = 256 << 10;
/// A single batch can make a group much larger than [`GROUP_BYTES`]. Values beyond this size of the
/// group are not preloaded, because no stream accepts that much at once, and its watchers then lag.
const PRELOAD_BYTES_MAX: usize = 16 << 20;

/// What must be read before a group of waiting batches is delivered.
struct Preload {
    /// The previous versions whose values watchers need from the store.
    versions: Vec<Version>,
    /// The revision of the group's last batch.
    last_revision: i64,
}

impl Watching {
    /// Waits until the queue contains events, preloads the values for the oldest group of them, and
    /// delivers that group.
    pub async fn deliver_waiting(&self) {
        let Preload { versions, last_revision } = loop {
            match self.next_preload() {
                Some(preload) => break preload,
                None => self.has_waiting.notified().await,
            }
        };
        // Yielding lets the streams send the events of the previous group.
        yield_now().await;
        if !versions.is_empty() {
            let reader = self.context.replica.reader.clone();
            self.read_pools().read_events(move || reader.load_values(&versions)).await;
        }
        let mut inner = self.inner.lock();
        while let Some(batch) = inner.waiting.pop_until(last_revision) {
            self.deliver_now(&mut inner, &batch);
        }
    }

    /// Gives up on the preload, for a stream that cannot wait any longer for the events up to
    /// `revision`. If any of these still waits, all waiting events are dropped. The watchers then
    /// lag, and read them from the store.
    pub(crate) fn drop_waiting(&self, revision: i64) {
        let (newest_waiting, delivered_revision) = {
            let inner = self.inner.lock();
            let newest_waiting = inner.waiting.batches().next_back().map(|batch| batch.revision);
            (newest_waiting, inner.hub.revision())
        };
        if delivered_revision < revision
            && let Some(newest_waiting) = newest_waiting
        {
            // This empties the queue, and records that the watchers have missed its events.
            self.note_gap(newest_waiting);
        }
    }

    /// Selects the oldest group of waiting events. Returns `None` if no events wait.
    fn next_preload(&self) -> Option<Preload> {
        let inner = &mut *self.inner.lock();
        let mut versions = Vec::new();
        let mut group_bytes = 0;
        let mut last_revision = None;
        for batch in inner.waiting.batches() {
            last_revision = Some(batch.revision);
            for version in inner.hub.missing_values(batch) {
                if group_bytes < PRELOAD_BYTES_MAX {
                    group_bytes += version.whole_len();
                    versions.push(version.clone());
                }
            }
            group_bytes += mailbox::memory_of(batch);
            if group_bytes >= GROUP_BYTES {
                break;
            }
        }
        last_revision.map(|last_revision| Preload { versions, last_revision })
    }

    /// Preloads what the next pass of `catch_up.rs` reads for the lagging watchers. Only the worker
    /// can tell which events they want, so this takes two reads: one of the keys, and one of the
    /// values.
    pub(super) async fn preload_pass(&self) {
        let Some(plan) = self.inner.lock().plan_pass() else { return };
        let reader = self.context.replica.reader.clone();
        let read_keys = move || reader.keys_of(&plan).map(|keys| (plan, keys));
        // There are no keys if the worker is stopping, or if the read has failed.
        let Some((plan, keys)) = self.read_pools().read_events(read_keys).await.flatten() else {
            return;
        };
        let wanted = self.inner.lock().hub.wanted_events(&plan, &keys);
        if !wanted.is_empty() {
            let reader = self.context.replica.reader.clone();
            self.read_pools().read_events(move || reader.load_events(&plan, &wanted)).await;
        }
    }
}
