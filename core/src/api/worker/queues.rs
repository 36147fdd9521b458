//! Tracks the calls of this member that wait for a lock or observe an election.
//!
//! The keys below the *name* of a lock or election form its queue, in the order of their create
//! revisions. A [`Place`] is one of these keys with its create revision, and the first place holds
//! the lock. While any call is registered with a name, the member keeps one in-memory copy of that
//! queue, a [`Mirror`], which the calls of all threads share. The first worker applies new events
//! to all mirrors, and an event wakes only the calls that it concerns.
//!
//! In this file, a name is represented by the [`KeyRange`] of the keys below it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use metastore_domain::effects::StoredRows;
use metastore_domain::lease::locks::{Mirror, Place};
use metastore_domain::watch::{GroupId, Registry, Spec, WatcherId};
use metastore_domain::{Event, KeyRange};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tonic::Status;

use super::read_pools::ReadPools;
use super::single_flight::{FlightGuard, SingleFlight};
use crate::api::limits::Share;
use crate::api::read_pool::PendingRead;
use crate::api::status;
use crate::api::telemetry::record::CallRecord;
use crate::replica::{EventBatch, Reader, Unreadable};

/// The memory limit for the keys of all mirrors together. A mirror that lacks memory keeps only the
/// oldest keys, and reads the store again when those keys have been deleted.
const TOTAL_BYTES_MAX: usize = 32 << 20;
/// The memory limit for the keys of one mirror.
const MIRROR_BYTES_MAX: usize = 8 << 20;
/// A mirror may always use this much memory plus the length of its name, even if the other mirrors
/// have reached the common limit.
const MIRROR_BYTES_GUARANTEED: usize = 512;
/// A clean-up deletes the key of a cancelled call. At most this many clean-ups are proposed at the
/// same time, and the others wait.
const CLEANUPS_MAX: usize = 256;
/// The key under which observers are registered as [`KeyWaiters`]. No key in the store is empty.
const OBSERVERS: Bytes = Bytes::new();

/// The queues of all names with which a call of this member is registered.
#[derive(Debug)]
pub struct Queues {
    inner: Mutex<Inner>,
    is_stopping: AtomicBool,
    /// Bounds the share of the proposal queue that the clean-ups of cancelled calls take.
    pub cleanups: Semaphore,
}

#[derive(Debug, Default)]
struct Inner {
    /// Finds the names to which a key belongs. A key can be below several names. This is the index
    /// that watchers use, so each name has a `WatcherId`.
    registry: Registry,
    id_by_range: HashMap<KeyRange, WatcherId>,
    queue_by_id: HashMap<WatcherId, NamedQueue>,
    last_id: u64,
    /// The memory that all mirrors use.
    mirror_bytes: usize,
    /// The number of changes of users and roles so far. When it changes, all calls are woken to
    /// check their rights again.
    seen_auth_changes: u64,
}

/// The state of one lock or election: the mirror of its queue, and the calls that wait on it.
#[derive(Debug)]
struct NamedQueue {
    range: KeyRange,
    /// The entry in [`Inner::registry`].
    registry_entry: GroupId,
    mirror: Mirror,
    /// Lets only one call at a time load the mirror from the store.
    load_flight: Arc<SingleFlight>,
    waiters_by_key: HashMap<Bytes, KeyWaiters>,
}

/// The calls that wait with the same key, because they use the same lease.
#[derive(Debug, Default)]
struct KeyWaiters {
    wake: watch::Sender<()>,
    registrations: usize,
    /// The number of calls that were cancelled, and are deleting the key.
    leaving_calls: usize,
    /// The create revision with which a call was told that it holds the lock.
    granted_revision: i64,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            inner: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            cleanups: Semaphore::new(CLEANUPS_MAX),
        }
    }
}

impl Queues {
    /// Registers a call with the name whose keys are in `range`. A waiter passes its `key`, and an
    /// observer passes `None`. The registration keeps `memory` until it is dropped.
    pub fn join(
        self: &Arc<Self>,
        range: &KeyRange,
        key: Option<Bytes>,
        memory: Share,
    ) -> Registration {
        let key = key.unwrap_or(OBSERVERS);
        let Inner { registry, id_by_range, queue_by_id, last_id, .. } = &mut *self.inner.lock();
        let id = *id_by_range.entry(range.clone()).or_insert_with(|| {
            *last_id += 1;
            WatcherId(*last_id)
        });
        let queue = queue_by_id.entry(id).or_insert_with(|| NamedQueue {
            range: range.clone(),
            registry_entry: registry.add(&watch_all_events(range), id),
            mirror: Mirror::default(),
            load_flight: Arc::default(),
            waiters_by_key: HashMap::new(),
        });
        let waiters = queue.waiters_by_key.entry(key.clone()).or_default();
        waiters.registrations += 1;
        Registration {
            queues: Arc::clone(self),
            id,
            range: queue.range.clone(),
            key,
            load_flight: Arc::clone(&queue.load_flight),
            woken: waiters.wake.subscribe(),
            is_leaving: false,
            _memory: memory,
        }
    }

    /// Applies newly published events to the mirrors, and wakes the calls that they concern.
    ///
    /// `missed_until` is the revision up to which the worker has missed events, or 0 if it has
    /// missed none. `batches` are the events after that revision. `auth_changes` is the number of
    /// changes of users and roles so far.
    pub fn apply_batches(&self, missed_until: i64, batches: &[Arc<EventBatch>], auth_changes: u64) {
        let inner = &mut *self.inner.lock();
        let rights_have_changed = inner.seen_auth_changes != auth_changes;
        inner.seen_auth_changes = auth_changes;
        if inner.queue_by_id.is_empty() {
            return;
        }
        if missed_until > 0 {
            inner.note_gap(missed_until);
        }
        for batch in batches {
            if batch.is_spilled {
                // The change had too many events for memory, so the batch does not contain them.
                inner.note_gap(batch.revision);
            } else {
                inner.apply_events(&batch.events);
            }
        }
        if rights_have_changed {
            inner.queue_by_id.values().for_each(NamedQueue::wake_all);
        }
    }

    /// The first place in the mirror of `range`, if this member has such a mirror. The mirror may
    /// be behind, but the place is still the first if the store still contains its key with the
    /// same create revision.
    pub fn first(&self, range: &KeyRange) -> Option<Place> {
        let inner = self.inner.lock();
        let queue = inner.queue_by_id.get(inner.id_by_range.get(range)?)?;
        queue.mirror.first().map(|(place, _since)| place.clone())
    }

    /// Wakes all calls, because the member stops.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.inner.lock().queue_by_id.values().for_each(NamedQueue::wake_all);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Reads a name's queue from the store into its mirror.
    fn read_into_mirror(
        &self,
        id: WatcherId,
        range: &KeyRange,
        reader: &Reader,
    ) -> Result<Loaded, Unreadable> {
        let Some(bytes_max) = self.inner.lock().begin_load(id) else {
            return Ok(Loaded::NoLongerNeeded);
        };
        // The lock is not held during the read. The mirror collects the events that come meanwhile.
        let read = reader.queue(range, bytes_max);
        let mut inner = self.inner.lock();
        let (places, revision) = match read {
            Ok(read) => read,
            Err(error) => {
                inner.update_mirror(id, |queue, _| queue.mirror.invalidate());
                return Err(error.into());
            }
        };
        let loaded = if places.is_exhausted() { Loaded::OutOfMemory } else { Loaded::Done };
        inner.update_mirror(id, |queue, bytes_max| {
            queue.mirror.finish_load(places, revision, bytes_max);
        });
        Ok(loaded)
    }
}

/// How the loading of a mirror has ended.
enum Loaded {
    Done,
    /// No call is registered with the name any more, so nothing was read.
    NoLongerNeeded,
    /// There is no memory even for the first key.
    OutOfMemory,
}

impl Inner {
    /// Resets a mirror before it is read from the store, and returns the memory limit for that
    /// read. Returns `None` if no call is registered with the name any more.
    fn begin_load(&mut self, id: WatcherId) -> Option<usize> {
        let bytes_max = self.queue_by_id.get(&id)?.mirror_bytes_max(self.mirror_bytes);
        self.update_mirror(id, |queue, _| queue.mirror.begin_load());
        Some(bytes_max)
    }

    /// Calls `update` with a queue and the memory limit of its mirror, and adjusts the total
    /// memory. Does nothing if no call is registered with the name any more.
    fn update_mirror(&mut self, id: WatcherId, update: impl FnOnce(&mut NamedQueue, usize)) {
        let Some(queue) = self.queue_by_id.get_mut(&id) else { return };
        let was_current = queue.mirror.is_current();
        let bytes_max = queue.mirror_bytes_max(self.mirror_bytes);
        self.mirror_bytes -= queue.mirror_bytes();
        update(queue, bytes_max);
        self.mirror_bytes += queue.mirror_bytes();
        if was_current && !queue.mirror.is_current() {
            // One of the woken calls reads the store again.
            queue.wake_all();
        }
    }

    fn apply_events(&mut self, events: &[Event]) {
        // Both buffers are reused for each event.
        let mut registry_entries = Vec::new();
        let mut ids = Vec::new();
        for event in events {
            self.registry.find(&event.key, &mut registry_entries);
            ids.extend(registry_entries.iter().flat_map(|entry| self.registry.watchers(*entry)));
            for id in ids.drain(..) {
                self.update_mirror(id, |queue, bytes_max| queue.apply_event(event, bytes_max));
            }
        }
    }

    /// Tells all mirrors that they have missed events up to `revision`.
    fn note_gap(&mut self, revision: i64) {
        for id in self.queue_by_id.keys().copied().collect::<Vec<_>>() {
            self.update_mirror(id, |queue, _| queue.mirror.record_gap(revision));
        }
    }

    fn forget(&mut self, id: WatcherId) {
        if let Some(queue) = self.queue_by_id.remove(&id) {
            self.mirror_bytes -= queue.mirror_bytes();
            self.registry.remove(queue.registry_entry, id);
            self.id_by_range.remove(&queue.range);
        }
    }
}

impl NamedQueue {
    fn mirror_bytes(&self) -> usize {
        self.mirror.queue().bytes()
    }

    /// The memory limit for this mirror, if all mirrors together use `total_bytes`. It is what the
    /// other mirrors leave free, but never less than the guaranteed amount or the present size.
    fn mirror_bytes_max(&self, total_bytes: usize) -> usize {
        let own_bytes = self.mirror_bytes();
        let free = TOTAL_BYTES_MAX.saturating_sub(total_bytes - own_bytes).min(MIRROR_BYTES_MAX);
        let guaranteed = MIRROR_BYTES_GUARANTEED + self.range.start().len();
        free.max(guaranteed).max(own_bytes)
    }

    fn apply_event(&mut self, event: &Event, bytes_max: usize) {
        let is_observed = self.waiters_by_key.contains_key(&OBSERVERS);
        let first_has_changed = self.mirror.follow(event, is_observed, bytes_max);
        if first_has_changed {
            self.wake(&OBSERVERS);
            if let Some((first, _)) = self.mirror.first() {
                self.wake(&first.key);
            }
        }
        if event.is_delete() {
            self.wake(&event.key);
        }
    }

    fn wake(&self, key: &[u8]) {
        if let Some(waiters) = self.waiters_by_key.get(key) {
            waiters.wake.send_replace(());
        }
    }

    fn wake_all(&self) {
        self.waiters_by_key.values().for_each(|waiters| waiters.wake.send_replace(()));
    }
}

fn watch_all_events(range: &KeyRange) -> Spec {
    Spec { range: range.clone(), skip_puts: false, skip_deletes: false, prev_kv: false }
}

/// One call's registration with a name. The name's mirror is dropped with its last registration.
#[derive(Debug)]
pub struct Registration {
    queues: Arc<Queues>,
    id: WatcherId,
    pub range: KeyRange,
    key: Bytes,
    load_flight: Arc<SingleFlight>,
    woken: watch::Receiver<()>,
    is_leaving: bool,
    _memory: Share,
}

impl Registration {
    /// Evaluates `question` on the mirror, which is first loaded from the store if it is not
    /// current. Any change after the evaluation ends the next wait in [`Self::woken`].
    pub async fn query_mirror<T>(
        &mut self,
        (reader, pools): (&Reader, &Arc<ReadPools>),
        call: Option<&Arc<CallRecord>>,
        question: impl Fn(&Mirror) -> T,
    ) -> Result<T, Status> {
        // Only one call loads the mirror: the one to which `begin_or_wait` returns a guard. It
        // loads in the next round of the loop, unless the mirror has become current meanwhile. The
        // other calls get `None` when that load has ended, and look at the mirror again.
        let mut load_guard = None;
        loop {
            self.woken.mark_unchanged();
            if let Some(answer) = self.answer_if_current(&question) {
                return Ok(answer);
            }
            match load_guard.take() {
                None => load_guard = self.load_flight.begin_or_wait().await,
                // Boxed, so that it does not make every waiting call larger.
                Some(guard) => {
                    Box::pin(self.load_mirror(guard, reader, pools, call.cloned())).await?;
                }
            }
        }
    }

    fn answer_if_current<T>(&self, question: impl Fn(&Mirror) -> T) -> Option<T> {
        let inner = self.queues.inner.lock();
        let mirror = &inner.queue_by_id.get(&self.id)?.mirror;
        mirror.is_current().then(|| question(mirror))
    }

    /// Loads the mirror from the store, on a thread that suits the length of the queue.
    async fn load_mirror(
        &self,
        load_guard: FlightGuard,
        reader: &Reader,
        pools: &Arc<ReadPools>,
        call: Option<Arc<CallRecord>>,
    ) -> Result<(), Status> {
        let id = self.id;
        let queues = Arc::clone(&self.queues);
        let range = self.range.clone();
        let reader = reader.clone();
        let pools = Arc::clone(pools);
        let read = PendingRead::spawn(async move {
            let rows = estimate_queue(&reader, &pools, call.as_deref(), &range).await?;
            let read_queue = move || {
                // Held until the read ends, even if this call is cancelled before.
                let _load_guard = load_guard;
                queues.read_into_mirror(id, &range, &reader)
            };
            pools.read_rows(rows, &pools.lists, call.as_deref(), read_queue).await
        });
        match read.finish().await? {
            Loaded::Done | Loaded::NoLongerNeeded => Ok(()),
            Loaded::OutOfMemory => Err(status::overloaded()),
        }
    }

    /// Returns when this call should look again: the first place, its own key or rights have
    /// changed, or the member stops.
    pub async fn woken(&mut self) {
        // This cannot fail, because the sender lives as long as any registration with the same key.
        let _always_ok = self.woken.changed().await;
    }

    /// Whether a cancelled call of this member is deleting the key.
    pub fn is_being_deleted(&self) -> bool {
        self.with_waiters(|waiters| waiters.leaving_calls > 0)
    }

    /// Records that the client is about to be told that `place` holds the lock, so that no other
    /// call with the same lease deletes the key. Returns `false`, and records nothing, if such a
    /// call is already deleting the key.
    pub fn grant(&self, place: &Place) -> bool {
        self.with_waiters(|waiters| {
            let may_grant = waiters.leaving_calls == 0;
            if may_grant {
                waiters.granted_revision = place.create;
            }
            may_grant
        })
    }

    /// Records that this call is about to delete the key of `place`. Returns `false` if the key
    /// must stay, because another call was granted the lock with it.
    pub fn leave(&mut self, place: &Place) -> bool {
        self.is_leaving = self.with_waiters(|waiters| {
            let may_leave = waiters.granted_revision != place.create;
            if may_leave {
                waiters.leaving_calls += 1;
            }
            may_leave
        });
        self.is_leaving
    }

    /// Calls `action` with the waiters for this call's key while the mutex is held, and returns its
    /// result. They exist for as long as this registration does.
    fn with_waiters(&self, action: impl FnOnce(&mut KeyWaiters) -> bool) -> bool {
        let mut inner = self.queues.inner.lock();
        let Some(queue) = inner.queue_by_id.get_mut(&self.id) else { return false };
        let Some(waiters) = queue.waiters_by_key.get_mut(&self.key) else { return false };
        action(waiters)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut inner = self.queues.inner.lock();
        let Some(queue) = inner.queue_by_id.get_mut(&self.id) else { return };
        let Some(waiters) = queue.waiters_by_key.get_mut(&self.key) else { return };
        waiters.registrations -= 1;
        if self.is_leaving {
            waiters.leaving_calls -= 1;
        }
        if waiters.registrations == 0 {
            queue.waiters_by_key.remove(&self.key);
        } else if self.is_leaving && waiters.leaving_calls == 0 {
            // The key is no longer being deleted, so the remaining calls must look again.
            waiters.wake.send_replace(());
        }
        if queue.waiters_by_key.is_empty() {
            inner.forget(self.id);
        }
    }
}

/// Estimates whether the queue in `range` has few rows or many. This decides which thread reads it.
pub(crate) async fn estimate_queue(
    reader: &Reader,
    pools: &ReadPools,
    call: Option<&CallRecord>,
    range: &KeyRange,
) -> Result<StoredRows, Status> {
    let reader = reader.clone();
    let range = range.clone();
    pools.estimate_rows(call, move || reader.is_short_queue(&range)).await
}
