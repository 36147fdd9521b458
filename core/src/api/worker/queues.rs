//! Tracks the calls of this member that wait for a lock or observe an election.
//!
//! The keys below the *name* of a lock or election form its queue, in the order of their create
//! revisions. A [`Place`] is one of these keys with its create revision, and the first place holds
//! the lock. While any call is registered with a name, the member keeps one in-memory copy of that
//! queue, a [`Mirror`], which the calls of all threads share. The first worker applies new events
//! to all mirrors, and an event wakes only the calls that it concerns.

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
const MIRRORS_BYTES: usize = 32 << 20;
/// The memory limit for the keys of one mirror.
const MIRROR_BYTES: usize = 8 << 20;
/// A mirror may always use this much memory plus the length of its name, even if the other mirrors
/// have reached the common limit.
const MIRROR_BYTES_ALWAYS: usize = 512;
/// A clean-up deletes the key of a cancelled call. At most this many clean-ups are proposed at the
/// same time, and the others wait.
const CLEANUPS_MAX: usize = 256;
/// The key of a [`Group`] of observers. No key in the store is empty.
const OBSERVERS: Bytes = Bytes::new();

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
    ids: HashMap<KeyRange, WatcherId>,
    names: HashMap<WatcherId, Name>,
    last_id: u64,
    /// The memory that all mirrors use.
    bytes: usize,
    /// The number of changes of users and roles so far. When it changes, all calls are woken to
    /// check their rights again.
    checked_changes: u64,
}

#[derive(Debug)]
struct Name {
    range: KeyRange,
    registered: GroupId,
    mirror: Mirror,
    /// Lets only one call at a time load the mirror from the store.
    loading: Arc<SingleFlight>,
    groups: HashMap<Bytes, Group>,
}

/// The calls that wait with the same key, because they use the same lease.
#[derive(Debug, Default)]
struct Group {
    wake: watch::Sender<()>,
    registrations: usize,
    /// The number of calls that were cancelled, and are deleting the key.
    leaving: usize,
    /// The create revision with which a call was told that it holds the lock.
    granted: i64,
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
        let Inner { registry, ids, names, last_id, .. } = &mut *self.inner.lock();
        let id = *ids.entry(range.clone()).or_insert_with(|| {
            *last_id += 1;
            WatcherId(*last_id)
        });
        let name = names.entry(id).or_insert_with(|| Name {
            range: range.clone(),
            registered: registry.add(&spec(range), id),
            mirror: Mirror::default(),
            loading: Arc::default(),
            groups: HashMap::new(),
        });
        let group = name.groups.entry(key.clone()).or_default();
        group.registrations += 1;
        Registration {
            queues: Arc::clone(self),
            id,
            range: name.range.clone(),
            key,
            loading: Arc::clone(&name.loading),
            woken: group.wake.subscribe(),
            is_leaving: false,
            _memory: memory,
        }
    }

    /// Applies a worker's mail to the mirrors. If `gap` is not 0, the events up to that revision
    /// were dropped. `batches` are the events after the gap, and `auth_changes` is the number of
    /// changes of users and roles so far.
    pub fn follow(&self, gap: i64, batches: &[Arc<EventBatch>], auth_changes: u64) {
        let inner = &mut *self.inner.lock();
        let rights_have_changed = inner.checked_changes != auth_changes;
        inner.checked_changes = auth_changes;
        if inner.names.is_empty() {
            return;
        }
        if gap > 0 {
            inner.note_gap(gap);
        }
        for batch in batches {
            if batch.is_spilled {
                inner.note_gap(batch.revision);
            } else {
                inner.follow(&batch.events);
            }
        }
        if rights_have_changed {
            inner.names.values().for_each(Name::wake_all);
        }
    }

    /// The first place in the mirror of `range`, if this member has such a mirror. The mirror may
    /// be behind, but the place is still the first if the store still contains its key with the
    /// same create revision.
    pub fn first(&self, range: &KeyRange) -> Option<Place> {
        let inner = self.inner.lock();
        let name = inner.names.get(inner.ids.get(range)?)?;
        name.mirror.first().map(|(place, _since)| place.clone())
    }

    /// Wakes all calls, because the member stops.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.inner.lock().names.values().for_each(Name::wake_all);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Reads a name's queue from the store into its mirror. Returns `false` if there is no memory
    /// even for its first key.
    fn load(&self, id: WatcherId, range: &KeyRange, reader: &Reader) -> Result<bool, Unreadable> {
        let begun = self.inner.lock().change(id, |name, bytes_max| {
            name.mirror.begin_load();
            bytes_max
        });
        let Some(bytes_max) = begun else { return Ok(true) };
        let read = reader.queue(range, bytes_max);
        let mut inner = self.inner.lock();
        if read.is_err() {
            inner.change(id, |name, _| name.mirror.invalidate());
        }
        let (queue, revision) = read?;
        let fits = !queue.is_exhausted();
        inner.change(id, |name, bytes_max| name.mirror.finish_load(queue, revision, bytes_max));
        Ok(fits)
    }
}

impl Inner {
    /// Calls `change` with a name and the memory limit of its mirror, and updates the total memory.
    /// Returns `None` if no call is registered with the name any more.
    fn change<T>(
        &mut self,
        id: WatcherId,
        change: impl FnOnce(&mut Name, usize) -> T,
    ) -> Option<T> {
        let name = self.names.get_mut(&id)?;
        let bytes_before = name.mirror.queue().bytes();
        let was_current = name.mirror.is_current();
        self.bytes -= bytes_before;
        let guaranteed = MIRROR_BYTES_ALWAYS + name.range.start().len();
        let free = MIRRORS_BYTES.saturating_sub(self.bytes).min(MIRROR_BYTES);
        let changed = change(name, free.max(guaranteed).max(bytes_before));
        self.bytes += name.mirror.queue().bytes();
        if was_current && !name.mirror.is_current() {
            // One of the woken calls reads the store again.
            name.wake_all();
        }
        Some(changed)
    }

    fn follow(&mut self, events: &[Event]) {
        let mut found = Vec::new();
        let mut ids = Vec::new();
        for event in events {
            self.registry.find(&event.key, &mut found);
            ids.extend(found.iter().flat_map(|group| self.registry.watchers(*group)));
            for id in ids.drain(..) {
                self.change(id, |name, bytes_max| name.follow(event, bytes_max));
            }
        }
    }

    /// Tells all mirrors that they have missed events up to `revision`.
    fn note_gap(&mut self, revision: i64) {
        for id in self.names.keys().copied().collect::<Vec<_>>() {
            self.change(id, |name, _| name.mirror.gap(revision));
        }
    }

    fn forget(&mut self, id: WatcherId) {
        if let Some(name) = self.names.remove(&id) {
            self.bytes -= name.mirror.queue().bytes();
            self.registry.remove(name.registered, id);
            self.ids.remove(&name.range);
        }
    }
}

impl Name {
    fn follow(&mut self, event: &Event, bytes_max: usize) {
        let is_observed = self.groups.contains_key(&OBSERVERS);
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
        if let Some(group) = self.groups.get(key) {
            group.wake.send_replace(());
        }
    }

    fn wake_all(&self) {
        self.groups.values().for_each(|group| group.wake.send_replace(()));
    }
}

fn spec(range: &KeyRange) -> Spec {
    Spec { range: range.clone(), skip_puts: false, skip_deletes: false, prev_kv: false }
}

/// One call's registration with a name. The name's mirror is dropped with its last registration.
#[derive(Debug)]
pub struct Registration {
    queues: Arc<Queues>,
    id: WatcherId,
    pub range: KeyRange,
    key: Bytes,
    loading: Arc<SingleFlight>,
    woken: watch::Receiver<()>,
    is_leaving: bool,
    _memory: Share,
}

/// Estimates the size of a read of the whole queue.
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

impl Registration {
    /// Evaluates `question` on the mirror, which is first loaded from the store if it is not
    /// current. Any change after the evaluation ends the next wait in [`Self::woken`].
    pub async fn ask<T>(
        &mut self,
        (reader, pools): (&Reader, &Arc<ReadPools>),
        call: Option<&Arc<CallRecord>>,
        question: impl Fn(&Mirror) -> T,
    ) -> Result<T, Status> {
        let mut loading = None;
        loop {
            self.woken.mark_unchanged();
            let answer = |name: &Name| name.mirror.is_current().then(|| question(&name.mirror));
            if let Some(answer) = self.queues.inner.lock().names.get(&self.id).and_then(answer) {
                return Ok(answer);
            }
            match loading.take() {
                None => loading = self.loading.begin_or_wait().await,
                // Boxed, so that it does not make every waiting call larger.
                Some(loading) => Box::pin(self.load(loading, reader, pools, call.cloned())).await?,
            }
        }
    }

    async fn load(
        &self,
        loading: FlightGuard,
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
            let load = move || {
                // Held until the read ends, even if this call is cancelled before.
                let _loading = loading;
                queues.load(id, &range, &reader)
            };
            pools.read_rows(rows, &pools.lists, call.as_deref(), load).await
        });
        let fits = read.finish().await?;
        if fits { Ok(()) } else { Err(status::overloaded()) }
    }

    /// Returns when this call should look again: the first place, its own key or rights have
    /// changed, or the member stops.
    pub async fn woken(&mut self) {
        // The sender lives as long as a registration of its group.
        let _alive = self.woken.changed().await;
    }

    /// Whether a cancelled call of this member is deleting the key.
    pub fn is_being_deleted(&self) -> bool {
        self.with_group(|group| group.leaving > 0)
    }

    /// Records that the client is about to be told that `place` holds the lock, so that no other
    /// call with the same lease deletes the key. Returns `false`, and records nothing, if such a
    /// call is already deleting the key.
    pub fn grant(&self, place: &Place) -> bool {
        self.with_group(|group| {
            if group.leaving == 0 {
                group.granted = place.create;
            }
            group.leaving == 0
        })
    }

    /// Records that this call is about to delete the key of `place`. Returns `false` if the key
    /// must stay, because another call was granted the lock with it.
    pub fn leave(&mut self, place: &Place) -> bool {
        self.is_leaving = self.with_group(|group| {
            let may_leave = group.granted != place.create;
            if may_leave {
                group.leaving += 1;
            }
            may_leave
        });
        self.is_leaving
    }

    /// Calls `change` with this call's group while the lock is held, and returns its result.
    fn with_group(&self, change: impl FnOnce(&mut Group) -> bool) -> bool {
        let names = &mut self.queues.inner.lock().names;
        names.get_mut(&self.id).and_then(|name| name.groups.get_mut(&self.key)).is_some_and(change)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut inner = self.queues.inner.lock();
        let Some(name) = inner.names.get_mut(&self.id) else { return };
        let Some(group) = name.groups.get_mut(&self.key) else { return };
        group.registrations -= 1;
        if self.is_leaving {
            group.leaving -= 1;
        }
        if group.registrations == 0 {
            name.groups.remove(&self.key);
        } else if self.is_leaving && group.leaving == 0 {
            group.wake.send_replace(());
        }
        if name.groups.is_empty() {
            inner.forget(self.id);
        }
    }
}
