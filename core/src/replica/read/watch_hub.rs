//! Finds the watchers of each event.
//!
//! Each serving thread has one hub. The streams to the clients are in `api/etcd/watch`. A *live*
//! watcher has received all events up to [`WatchHub::revision`], and gets new events at once. A
//! *lagging* watcher is behind, for example because its client reads slowly. The hub stores only
//! the revision that such a watcher needs next, and no events.
//!
//! This file keeps the state of each watcher, and serves the live ones. The lagging ones are served
//! by `watch_passes.rs`, which reads the event log in *passes* of limited size.
//!
//! A large delete makes only the watchers of its keys lag. Their streams get a *hold*, which
//! protects their events from compaction (`watch_holds.rs`).
//!
//! A change of rights is published before the events that follow it. The hub checks the rights of
//! its watchers before it looks at events, so a watcher gets none from after its revocation.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use metastore_domain::Version;
use metastore_domain::auth::{Caller, Need};
use metastore_domain::command::Access;
use metastore_domain::effects::Event;
use metastore_domain::rejection::AuthError;
use metastore_domain::watch::{Backlog, GroupId, Registry, Scan, Spec, StreamId, WatcherId};

use super::event_log::Pass;
use super::watch_holds::{WatchHolds, is_large_delete};
use super::watch_rights::WatchRights;
use crate::replica::outputs::{EventBatch, Hold};
use crate::replica::status::MemberStatus;

pub use super::deliveries::{CaughtUp, Delivery, LongRevision};

/// The usual limits of one pass; [`Pass`] describes each. `bytes` is the amount that a stream
/// accepts at once, because events that do not fit would be dropped and read again.
pub const PASS: Pass =
    Pass { events: 1000, bytes: 1 << 20, bytes_max: 4 << 20, revision_bytes: 16 << 20 };

/// [`WatchHub::may_want`] does not examine a batch with more events than this, because the lookups
/// would take longer than waking the hub's thread.
const LOOKUPS_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Watcher {
    pub spec: Spec,
    caller: Caller,
    pub stream: StreamId,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Live(GroupId),
    /// The watcher waits for this start revision, which is later than the hub's next revision.
    Early(i64),
    /// The watcher lags. `WatchHub::backlog` stores the revision that it needs next.
    Lagging(GroupId),
    /// The hub gives the watcher no events: the caller is sending it a revision that is too large
    /// for one pass, or its start revision is compacted.
    Detached,
}

/// The watchers of one serving thread.
#[derive(Debug)]
pub struct WatchHub {
    pub(super) status: Arc<MemberStatus>,
    /// The limits of a pass.
    pub(super) pass: Pass,
    /// Watchers come and go in the order of their ids, so a tree is faster than a hash map.
    pub(super) watchers: BTreeMap<WatcherId, Watcher>,

    // The live watchers, and those that wait for their start revision.
    /// The live watchers, indexed by their key ranges.
    live: Registry,
    /// The number of live watchers of each stream that has any.
    live_counts: HashMap<StreamId, usize>,
    live_total: usize,
    /// The start revision and the id of each watcher in [`State::Early`].
    early: BTreeSet<(i64, WatcherId)>,

    // The lagging watchers.
    /// The lagging watchers, indexed by their key ranges.
    pub(super) lagging: Registry,
    /// The lagging watchers, indexed by the revision that they need next.
    pub(super) backlog: Backlog,
    /// The scan of the event log that the next pass continues, if there is one.
    pub(super) scan: Option<Scan>,
    pub(super) holds: WatchHolds,
    /// New watchers whose start is compacted. No hold applies to them.
    pub(super) too_old: BTreeSet<WatcherId>,
    /// See [`Self::take_needs_pass`].
    needs_pass: bool,

    /// Live watchers have everything up to this revision.
    pub(super) revision: i64,
    /// The id of the newest watcher.
    last_id: u64,
    /// A reusable buffer for the results of `Registry::find`.
    found: Vec<GroupId>,
    rights: WatchRights,
    /// See [`Self::take_revoked`].
    revoked: Vec<(WatcherId, AuthError)>,
}

impl WatchHub {
    pub fn new(status: Arc<MemberStatus>, pass: Pass) -> Self {
        let revision = status.visible_revision();
        Self {
            status,
            pass,
            watchers: BTreeMap::new(),
            live: Registry::default(),
            live_counts: HashMap::new(),
            live_total: 0,
            early: BTreeSet::new(),
            lagging: Registry::default(),
            backlog: Backlog::default(),
            scan: None,
            holds: WatchHolds::default(),
            too_old: BTreeSet::new(),
            needs_pass: false,
            revision,
            last_id: 0,
            found: Vec::new(),
            rights: WatchRights::default(),
            revoked: Vec::new(),
        }
    }

    /// Live watchers have everything up to this revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Adds a watcher from revision `start` on. It is live at once if that is the hub's next
    /// revision. With an older start it lags, and with a later one it waits for that revision. The
    /// right of `caller` must have been checked just before, on this thread.
    pub fn watch(&mut self, stream: StreamId, spec: Spec, start: i64, caller: Caller) -> WatcherId {
        self.last_id += 1;
        let id = WatcherId(self.last_id);
        self.rights.add(&caller, id);
        self.watchers.insert(id, Watcher { spec, caller, stream, state: State::Detached });
        // The metric `lagging_watchers` includes every watcher that is not live, in any state.
        self.status.watchers.fetch_add(1, Ordering::Relaxed);
        self.status.lagging_watchers.fetch_add(1, Ordering::Relaxed);
        // Compaction affects only a start that must be read from the event log. Later events come
        // from memory.
        let needs_event_log = start <= self.revision;
        if needs_event_log && start < self.status.compacted() {
            self.too_old.insert(id);
            self.needs_pass = true;
        } else {
            self.place(id, start);
        }
        id
    }

    /// The first key of the range of each watcher with a higher id than `after`.
    pub fn range_starts(&self, after: WatcherId) -> impl Iterator<Item = (WatcherId, Bytes)> {
        let later = self.watchers.range(WatcherId(after.0 + 1)..);
        later.map(|(id, watcher)| (*id, watcher.spec.range.start().clone()))
    }

    pub fn cancel(&mut self, id: WatcherId) {
        self.detach(id);
        if let Some(watcher) = self.watchers.remove(&id) {
            self.rights.remove(&watcher.caller, id);
            self.holds.remove_watcher(watcher.stream, id);
            self.too_old.remove(&id);
            self.status.watchers.fetch_sub(1, Ordering::Relaxed);
            self.status.lagging_watchers.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// The watchers that have lost their rights since the last call. The hub has removed them.
    pub fn take_revoked(&mut self) -> Vec<(WatcherId, AuthError)> {
        self.cancel_unauthorized();
        std::mem::take(&mut self.revoked)
    }

    /// If users or roles have changed, cancels the watchers that have lost their right to read, and
    /// adds them to `revoked`.
    pub(super) fn cancel_unauthorized(&mut self) {
        let tables = self.status.auth();
        let refusal = |id: WatcherId| {
            let watcher = self.watchers.get(&id)?;
            let need = Need::Range(Access::Read, &watcher.spec.range);
            // Checking a range never looks up the keys of a lease, so the callback reads nothing,
            // and no fault can occur.
            let checked = tables.check(&watcher.caller, &need, &|_lease, _from| Ok(None));
            match checked {
                Ok(Ok(_)) => None,
                Ok(Err(error)) => Some((id, error)),
                Err(_fault) => Some((id, AuthError::Denied)),
            }
        };
        let to_check = self.rights.take_due(&tables);
        let mut revoked: Vec<_> = to_check.into_iter().filter_map(refusal).collect();
        for (id, _error) in &revoked {
            self.cancel(*id);
        }
        self.revoked.append(&mut revoked);
    }

    /// Whether the watcher has everything up to [`Self::revision`].
    pub fn is_live(&self, id: WatcherId) -> bool {
        self.watchers.get(&id).is_some_and(|watcher| matches!(watcher.state, State::Live(_)))
    }

    /// The revision up to which the watcher has everything. `None` if it gets no events from the
    /// hub at the moment.
    pub fn reached(&self, id: WatcherId) -> Option<i64> {
        match self.backlog.position(id) {
            Some((_stream, next)) => Some(next - 1),
            None if self.is_live(id) => Some(self.revision),
            None => None,
        }
    }

    pub fn live_count(&self, stream: StreamId) -> usize {
        self.live_counts.get(&stream).copied().unwrap_or_default()
    }

    /// Whether there is new work for a pass since the last call: a watcher has begun to lag, a new
    /// watcher's start is compacted, or a hold has begun. A stream that becomes ready is not
    /// reported here.
    pub fn take_needs_pass(&mut self) -> bool {
        std::mem::take(&mut self.needs_pass)
    }

    /// Makes a watcher lag, because it did not get the events from the revision `next` on.
    pub fn make_lag(&mut self, id: WatcherId, next: i64) {
        self.place(id, next);
    }

    /// Protects the next events of all live watchers from compaction. Call this before
    /// [`Self::record_gap`].
    pub fn hold_live(&mut self, hold: &Hold) {
        let live: Vec<_> = self.live.all_watchers().collect();
        for id in live {
            self.hold_for_watcher(id, hold, self.revision + 1);
        }
    }

    /// Records that the events up to `revision` were dropped before they reached the hub. All live
    /// watchers lag from now on.
    pub fn record_gap(&mut self, revision: i64) {
        if revision <= self.revision {
            return;
        }
        let first_missed = self.revision + 1;
        self.revision = revision;
        let live: Vec<_> = self.live.all_watchers().collect();
        for id in live {
            self.place(id, first_missed);
        }
        self.place_due_early_watchers();
    }

    /// Whether a watcher may be waiting for the batch. If not, passing it to the hub can be put off
    /// until a watcher starts or the hub's revision is needed.
    pub fn may_want(&mut self, batch: &EventBatch) -> bool {
        if self.watchers.is_empty() {
            return false;
        }
        let are_all_live = self.live_total >= self.watchers.len();
        if !are_all_live || batch.is_spilled || batch.events.len() > LOOKUPS_MAX {
            return true;
        }
        for event in &batch.events {
            self.live.find(&event.key, &mut self.found);
            if !self.found.is_empty() {
                return true;
            }
        }
        false
    }

    /// The previous versions in the batch whose values live watchers need from the store.
    pub fn missing_values<'b>(&mut self, batch: &'b EventBatch) -> Vec<&'b Version> {
        let missing =
            |event: &'b Event| event.previous.as_ref().filter(|version| !version.is_whole());
        if !batch.events.iter().any(|event| missing(event).is_some()) {
            return Vec::new();
        }
        let mut deliveries = self.group_by_watchers(batch, self.revision);
        deliveries.retain(|delivery| {
            delivery.spec.prev_kv && !self.has_too_many_previous_bytes(delivery)
        });
        let events = deliveries.into_iter().flat_map(|delivery| delivery.events);
        let mut versions: Vec<_> = events.filter_map(missing).collect();
        versions.sort_unstable_by_key(|version| version.modified);
        versions.dedup_by_key(|version| version.modified);
        versions
    }

    /// Advances the hub to the revision of `batch`, and returns the events to send to live
    /// watchers. Watchers that cannot get their events from memory are made to lag.
    pub fn live_deliveries<'b>(&mut self, batch: &'b EventBatch) -> Vec<Delivery<'b>> {
        self.cancel_unauthorized();
        if batch.revision <= self.revision {
            return Vec::new();
        }
        // A hub that was made while the member was running may have the first of these events
        // already.
        let previous_revision = self.revision;
        self.revision = batch.revision;
        let deliveries = if batch.is_spilled {
            // The events are too many for memory, so their watchers read them from the event log.
            for id in self.live.watchers_where(|range| batch.footprint.overlaps(range)) {
                self.hold_for_watcher(id, &batch.hold, previous_revision + 1);
                self.make_lag(id, previous_revision + 1);
            }
            Vec::new()
        } else {
            self.deliver_from_memory(batch, previous_revision)
        };
        self.place_due_early_watchers();
        deliveries
    }

    /// Returns the deliveries of the events after `previous_revision`. If a delivery is too large,
    /// its watchers are made to lag instead. Begins a hold for the watchers that lag or may lag.
    fn deliver_from_memory<'b>(
        &mut self,
        batch: &'b EventBatch,
        previous_revision: i64,
    ) -> Vec<Delivery<'b>> {
        let starts = self.start_early_within_batch();
        let mut deliveries = self.group_by_watchers(batch, previous_revision);
        if !starts.is_empty() {
            deliveries = deliveries.iter().flat_map(|it| it.split_by_start(&starts)).collect();
        }
        let (too_large, deliverable): (Vec<_>, Vec<_>) =
            deliveries.into_iter().partition(|delivery| self.has_too_many_previous_bytes(delivery));
        for Delivery { watchers, events, .. } in too_large {
            let next = events.first().map_or(batch.revision, |event| event.at.main);
            for id in watchers {
                self.hold_for_watcher(id, &batch.hold, previous_revision + 1);
                self.make_lag(id, next);
            }
        }
        if !deliverable.is_empty() && is_large_delete(&batch.events) {
            // These events may fill the buffers of the streams, whose watchers would then lag.
            for id in deliverable.iter().flat_map(|delivery| &delivery.watchers) {
                self.hold_for_watcher(*id, &batch.hold, previous_revision + 1);
            }
        }
        deliverable
    }

    /// Whether the previous values of one revision are too large to deliver from memory. The
    /// watchers of the delivery are then made to lag instead.
    fn has_too_many_previous_bytes(&self, delivery: &Delivery<'_>) -> bool {
        delivery.largest_previous_len() > self.pass.bytes_max
    }

    /// The events after `previous_revision`, for each group of live watchers whose range and
    /// filters match some. No watcher changes its state.
    fn group_by_watchers<'b>(
        &mut self,
        batch: &'b EventBatch,
        previous_revision: i64,
    ) -> Vec<Delivery<'b>> {
        if self.live.is_empty() {
            return Vec::new();
        }
        let mut shares: BTreeMap<GroupId, Vec<&'b Event>> = BTreeMap::new();
        for event in batch.events.iter().filter(|event| event.at.main > previous_revision) {
            self.live.find(&event.key, &mut self.found);
            for id in &self.found {
                if self.live.spec(*id).is_some_and(|spec| spec.wants(event.is_delete())) {
                    shares.entry(*id).or_default().push(event);
                }
            }
        }
        let delivery = |(id, events): (GroupId, Vec<&'b Event>)| {
            let spec = self.live.spec(id)?.clone();
            let watchers = self.live.watchers(id).collect();
            Some(Delivery { spec, watchers, events, revision: batch.revision })
        };
        shares.into_iter().filter_map(delivery).collect()
    }

    /// Keeps the events from the revision `from` on for the stream of a watcher.
    fn hold_for_watcher(&mut self, id: WatcherId, hold: &Hold, from: i64) {
        if let Some(watcher) = self.watchers.get(&id) {
            self.holds.begin(watcher.stream, hold, from);
            // Requests a pass even if no watcher lags, because passes are what release holds.
            self.needs_pass = true;
        }
    }

    /// Makes each watcher live whose start revision lies within the newest batch, and returns these
    /// start revisions. Such a watcher has missed nothing, so it must not be treated as lagging.
    fn start_early_within_batch(&mut self) -> HashMap<WatcherId, i64> {
        let mut starts = HashMap::new();
        while let Some(&(start, id)) = self.early.first()
            && start <= self.revision
        {
            starts.insert(id, start);
            // This also removes the watcher from `early`.
            self.place(id, self.revision + 1);
        }
        starts
    }

    /// Ends the wait of the early watchers after the hub has advanced. A watcher becomes live if it
    /// starts at the hub's next revision, and lags if the hub has skipped its start.
    fn place_due_early_watchers(&mut self) {
        while let Some(&(start, id)) = self.early.first()
            && start <= self.revision + 1
        {
            // This also removes the watcher from `early`.
            self.place(id, start);
        }
    }

    /// Makes a watcher lagging, live or early, depending on whether `next`, the revision that it
    /// needs next, is before, at or after the hub's next revision.
    pub(super) fn place(&mut self, id: WatcherId, next: i64) {
        let Some(watcher) = self.watchers.get(&id) else { return };
        if matches!(watcher.state, State::Lagging(_)) && next <= self.revision {
            // The watcher keeps lagging, so only its position changes.
            self.backlog.remove(id);
            self.backlog.add(id, watcher.stream, next);
            return;
        }
        self.detach(id);
        let Some(Watcher { spec, stream, state, .. }) = self.watchers.get_mut(&id) else { return };
        if next <= self.revision {
            *state = State::Lagging(self.lagging.add(spec, id));
            self.backlog.add(id, *stream, next);
            self.holds.record_lagging(*stream, id);
            self.needs_pass = true;
        } else if next == self.revision + 1 {
            *state = State::Live(self.live.add(spec, id));
            *self.live_counts.entry(*stream).or_default() += 1;
            self.live_total += 1;
            self.holds.record_caught_up(*stream, id);
            self.status.lagging_watchers.fetch_sub(1, Ordering::Relaxed);
        } else {
            *state = State::Early(next);
            self.early.insert((next, id));
        }
    }

    /// Takes a watcher out of the indexes of its state. It then gets no events.
    pub(super) fn detach(&mut self, id: WatcherId) {
        let Some(Watcher { stream, state, .. }) = self.watchers.get_mut(&id) else { return };
        match std::mem::replace(state, State::Detached) {
            State::Live(group) => {
                self.live.remove(group, id);
                self.live_total -= 1;
                match self.live_counts.get_mut(stream) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => {
                        self.live_counts.remove(stream);
                    }
                }
                self.status.lagging_watchers.fetch_add(1, Ordering::Relaxed);
            }
            State::Early(start) => {
                self.early.remove(&(start, id));
            }
            State::Lagging(group) => {
                self.lagging.remove(group, id);
                self.backlog.remove(id);
            }
            State::Detached => {}
        }
    }
}

#[cfg(test)]
#[path = "watch_hub_tests.rs"]
mod tests;
