//! Keeps watchers from making their worker wait for the disk.
//!
//! While reads miss the page cache, a pool thread first reads the values that watchers need next,
//! and discards them. The worker then finds them in the page cache. A preload therefore decides
//! nothing: if a watcher starts or ends meanwhile, the worker at worst reads from the disk itself.
//!
//! New events wait in a queue until their previous values (`prev_kv`) are preloaded. The hub, which
//! is the index of the worker's watchers, advances its revision only when they are delivered. The
//! responses to progress requests, creations and cancellations wait for the hub's revision.

use metastore_domain::Version;
use tokio::task::yield_now;

use super::watching::Watching;
use crate::api::worker::mailbox;

/// A preload covers a group of batches, which ends with the batch that reaches this size. A group
/// is delivered at once, and a watcher would lag if the group did not fit into its stream.
const GROUP_BYTES: usize = 256 << 10;
/// The most bytes that are preloaded for one batch. More would be useless, because a stream accepts
/// less than this at once, and its watchers then lag.
const BYTES_MAX: usize = 16 << 20;

/// What must be read before a group of waiting batches is delivered.
struct Preload {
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
        // The streams send the events of the last group meanwhile.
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

    /// Drops all waiting events if one of them is not newer than `revision`. The watchers then lag.
    pub(crate) fn drop_waiting(&self, revision: i64) {
        let inner = self.inner.lock();
        let newest = inner.waiting.batches().next_back().map(|batch| batch.revision);
        // The waiting events are exactly those after the hub's revision.
        let is_behind = inner.hub.revision() < revision;
        drop(inner);
        if is_behind && let Some(newest) = newest {
            self.note_gap(newest);
        }
    }

    /// Selects the oldest group of waiting events. Returns `None` if no events wait.
    fn next_preload(&self) -> Option<Preload> {
        let inner = &mut *self.inner.lock();
        let mut versions = Vec::new();
        let mut bytes = 0;
        let mut last_revision = None;
        for batch in inner.waiting.batches() {
            last_revision = Some(batch.revision);
            for version in inner.hub.missing_values(batch) {
                if bytes < BYTES_MAX {
                    bytes += version.whole_len();
                    versions.push(version.clone());
                }
            }
            bytes += mailbox::memory_of(batch);
            if bytes >= GROUP_BYTES {
                break;
            }
        }
        last_revision.map(|last_revision| Preload { versions, last_revision })
    }

    /// Preloads what the next pass of `catch_up.rs` reads for the lagging watchers. Only the worker
    /// can tell which events they want, so this takes two reads: one of the keys, and one of the
    /// values. Returns `None` if it ends early, which the caller may ignore.
    pub(super) async fn preload_pass(&self) -> Option<()> {
        let plan = self.inner.lock().plan_pass()?;
        let reader = self.context.replica.reader.clone();
        let read_keys = move || reader.keys_of(&plan).map(|keys| (plan, keys));
        // There are no keys if the worker is stopping, or if the read has failed.
        let (plan, keys) = self.read_pools().read_events(read_keys).await??;
        let wanted = self.inner.lock().hub.wanted_events(&plan, &keys);
        if !wanted.is_empty() {
            let reader = self.context.replica.reader.clone();
            self.read_pools().read_events(move || reader.load_events(&plan, &wanted)).await;
        }
        Some(())
    }
}
