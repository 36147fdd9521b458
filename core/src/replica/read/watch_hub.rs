//! Finds the watchers of each event.
//!
//! Each serving thread has one hub. The streams to the clients are in `api/etcd/watch`. A *live*
//! watcher has received all events up to [`WatchHub::revision`], and gets new events at once. A
//! *lagging* watcher is behind, for example because its client reads slowly. The hub stores only
//! the revision that such a watcher needs next, and no events.
//!
//! All lagging watchers of a thread are served by one *scan* of the event log, which is divided
//! into *passes* of limited size. The cost of a pass depends on its events, on the watchers that
//! get them and on the number of lagging streams, but not on the other watchers.
//!
//! A large delete makes only the watchers of its keys lag. Their streams get a *hold*, which
//! protects their events from compaction (`watch_holds.rs`).
//!
//! A change of rights is published before the events that follow it. The hub checks the rights of
//! its watchers before it looks at events, so a watcher gets none from after its revocation.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use metastore_domain::auth::{Caller, Need};
use metastore_domain::command::Access;
use metastore_domain::effects::Event;
use metastore_domain::rejection::AuthError;
use metastore_domain::watch::{
    Backlog, GroupId, Registry, Scan, Sharing, Spec, StreamId, WatcherId,
};
use metastore_domain::{Fault, Rejection, Revision, Version};

use super::event_log::{Pass, Wanted};
use super::long_events::LongEvents;
use super::preloads::{EventKey, PassPlan};
use super::reader::{Reader, Unreadable};
use super::watch_holds::{WatchHolds, is_large_delete};
use super::watch_rights::WatchRights;
use crate::replica::outputs::{EventBatch, Hold};
use crate::replica::status::MemberStatus;

pub use super::deliveries::{CaughtUp, Delivery, LongRevision};

/// The limits of one pass. `bytes` is the amount that a stream accepts at once, because events that
/// do not fit would be dropped, and read again by the next pass.
pub const PASS: Pass =
    Pass { events: 1000, bytes: 1 << 20, bytes_max: 4 << 20, revision_bytes: 16 << 20 };

/// If many streams lag, a pass reads one event for every 4 lagging streams instead of
/// [`Pass::events`]. The time that it spends on the streams then stays below the time that it
/// spends on the events.
const STREAMS_PER_EVENT: usize = 4;
/// For the same reason it reads this many bytes for each stream, up to [`Pass::bytes_max`].
const BYTES_PER_STREAM: usize = 4 << 10;
/// [`WatchHub::may_want`] does not examine a batch with more events than this, because the lookups
/// would take longer than waking the hub's thread.
const LOOKUPS_MAX: usize = 32;

#[derive(Debug)]
struct Watcher {
    spec: Spec,
    caller: Caller,
    stream: StreamId,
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
    status: Arc<MemberStatus>,
    pass: Pass,
    /// Watchers come and go in the order of their ids, so a tree is faster than a hash map.
    watchers: BTreeMap<WatcherId, Watcher>,
    /// The live watchers, indexed by their key ranges.
    live: Registry,
    /// The number of live watchers of each stream that has any.
    live_counts: HashMap<StreamId, usize>,
    live_total: usize,
    /// The start revision and the id of each watcher in [`State::Early`].
    early: BTreeSet<(i64, WatcherId)>,
    /// The lagging watchers, indexed by their key ranges.
    lagging: Registry,
    /// The lagging watchers, indexed by the revision that they need next.
    backlog: Backlog,
    scan: Option<Scan>,
    holds: WatchHolds,
    /// New watchers whose start is compacted. No hold applies to them.
    too_old: BTreeSet<WatcherId>,
    /// Whether there is new work for a pass. See [`Self::take_fallen_behind`].
    needs_pass: bool,
    /// See [`Self::revision`].
    revision: i64,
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
        // A watcher counts as lagging unless it is live.
        self.status.watchers.fetch_add(1, Ordering::Relaxed);
        self.status.lagging_watchers.fetch_add(1, Ordering::Relaxed);
        // A start after the hub's revision is served from memory, even if it is compacted by now.
        if start <= self.revision && start < self.status.compacted() {
            self.too_old.insert(id);
            self.needs_pass = true;
        } else {
            self.place(id, start);
        }
        id
    }

    /// The first key of the range of each watcher with a higher id than `after`.
    pub fn starts(&self, after: WatcherId) -> impl Iterator<Item = (WatcherId, Bytes)> {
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
    fn cancel_unauthorized(&mut self) {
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

    /// Whether a lagging watcher of the stream needs one of these revisions next.
    pub fn lags_within(&self, stream: StreamId, revisions: RangeInclusive<i64>) -> bool {
        let oldest = self.backlog.oldest(&[stream], *revisions.start());
        oldest.is_some_and(|next| revisions.contains(&next))
    }

    pub fn live_count(&self, stream: StreamId) -> usize {
        self.live_counts.get(&stream).copied().unwrap_or_default()
    }

    /// Whether a watcher has fallen behind since the last call. If not, and no stream has become
    /// ready, there is no new work for a pass.
    pub fn take_fallen_behind(&mut self) -> bool {
        std::mem::take(&mut self.needs_pass)
    }

    /// The streams that have lagging watchers.
    pub fn lagging_streams(&self) -> impl Iterator<Item = StreamId> {
        self.backlog.streams()
    }

    /// Sets the bytes that a stream takes in the next passes.
    pub fn set_pass_bytes(&mut self, bytes: usize) {
        self.pass.bytes = bytes;
    }

    /// Whether the next pass continues a scan.
    pub fn is_scanning(&self) -> bool {
        self.scan.is_some()
    }

    /// Makes a watcher lag, because it did not get the events from the revision `next` on.
    pub fn lag(&mut self, id: WatcherId, next: i64) {
        self.place(id, next);
    }

    /// Protects the next events of all live watchers from compaction. Call this before
    /// [`Self::gap`].
    pub fn hold_live(&mut self, hold: &Hold) {
        let live: Vec<_> = self.live.all_watchers().collect();
        for id in live {
            self.hold_for_watcher(id, hold, self.revision + 1);
        }
    }

    /// Records that the events up to `revision` were dropped before they reached the hub. All live
    /// watchers lag from now on.
    pub fn gap(&mut self, revision: i64) {
        if revision <= self.revision {
            return;
        }
        let first_missed = self.revision + 1;
        self.revision = revision;
        let live: Vec<_> = self.live.all_watchers().collect();
        for id in live {
            self.place(id, first_missed);
        }
        self.start_early();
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
        let mut deliveries = self.find_live(batch, self.revision);
        deliveries.retain(|delivery| {
            delivery.spec.prev_kv && !self.has_too_many_previous_bytes(delivery)
        });
        let events = deliveries.into_iter().flat_map(|delivery| delivery.events);
        let mut versions: Vec<_> = events.filter_map(missing).collect();
        versions.sort_unstable_by_key(|version| version.modified);
        versions.dedup_by_key(|version| version.modified);
        versions
    }

    /// Finds the live watchers of new events, by their ranges and filters.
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
                self.lag(id, previous_revision + 1);
            }
            Vec::new()
        } else {
            self.match_live(batch, previous_revision)
        };
        self.start_early();
        deliveries
    }

    /// The deliveries of the events after the revision `previous_revision`.
    fn match_live<'b>(
        &mut self,
        batch: &'b EventBatch,
        previous_revision: i64,
    ) -> Vec<Delivery<'b>> {
        let starts = self.start_early_within_batch();
        let mut deliveries = self.find_live(batch, previous_revision);
        if !starts.is_empty() {
            deliveries = deliveries.iter().flat_map(|it| it.split_by_start(&starts)).collect();
        }
        let (too_large, deliverable): (Vec<_>, Vec<_>) =
            deliveries.into_iter().partition(|delivery| self.has_too_many_previous_bytes(delivery));
        for Delivery { watchers, events, .. } in too_large {
            let next = events.first().map_or(batch.revision, |event| event.at.main);
            for id in watchers {
                self.hold_for_watcher(id, &batch.hold, previous_revision + 1);
                self.lag(id, next);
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
        delivery.previous_len() > self.pass.bytes_max
    }

    /// The events after the revision `previous_revision`, for each group of live watchers that
    /// wants some.
    fn find_live<'b>(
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

    /// Runs one pass for the lagging watchers whose streams are `ready` to take events.
    pub fn catch_up(
        &mut self,
        reader: &Reader,
        ready: &dyn Fn(StreamId) -> bool,
    ) -> Result<CaughtUp, Fault> {
        self.cancel_unauthorized();
        self.holds.release_finished(ready);
        let streams: Vec<_> = self.backlog.streams().filter(|stream| ready(*stream)).collect();
        if let Some(caught) = self.drop_compacted(&streams) {
            return Ok(caught);
        }
        let Some(oldest) = self.backlog.oldest(&streams, i64::MIN) else {
            self.scan = None;
            return Ok(CaughtUp::default());
        };
        // The scan is taken out, so each early return below makes the next pass begin a new one.
        let scan = self.scan.take().unwrap_or(Scan::new(oldest, self.revision));
        let Some(from) = self.backlog.oldest(&streams, scan.next) else {
            // The scan has passed all watchers that are ready. The next pass begins a new one.
            return Ok(CaughtUp { again: true, ..CaughtUp::default() });
        };

        let (holding_stream, hold) = self.holds.covering(from).unzip();
        let plan = self.plan_from(streams, from, hold);
        let read = self.read(reader, &plan);
        let PassPlan { streams, hold, .. } = plan;
        let mut caught = match read {
            Ok(caught) => caught,
            Err(Unreadable::Rejected(Rejection::Compacted { .. })) => {
                // The events are gone, even if a hold covered them. The next pass removes the
                // watchers that needed them.
                if let Some(stream) = holding_stream {
                    self.holds.end(stream);
                }
                return Ok(CaughtUp { again: true, ..CaughtUp::default() });
            }
            Err(Unreadable::Fault(fault)) => return Err(fault),
            Err(Unreadable::Rejected(_) | Unreadable::Unsortable | Unreadable::NoMemory) => {
                // A read of events never fails in these ways.
                return Ok(CaughtUp::default());
            }
        };

        let reached = caught.revision;
        self.scan = scan.after(reached, self.revision);
        if reached < from {
            // The revision alone is too large: the caller reads it in slices.
            let watchers = self.detach_watchers_at(&streams, from);
            let events = LongEvents::new(reader, from, hold);
            caught.long = Some(LongRevision { events, watchers });
        } else if reached < self.revision {
            // The watchers of the pass have advanced, but still lag.
            for stream in &streams {
                self.backlog.advance(*stream, from, reached + 1);
            }
        } else {
            // The watchers of the pass have caught up.
            caught.live = self.backlog.watchers(&streams, from..=reached);
            for id in &caught.live {
                self.place(*id, reached + 1);
            }
        }
        Ok(caught)
    }

    /// Detaches the watchers of `streams` that need `revision` next, and returns them.
    fn detach_watchers_at(
        &mut self,
        streams: &[StreamId],
        revision: i64,
    ) -> Vec<(Spec, WatcherId)> {
        let mut detached = Vec::new();
        for id in self.backlog.watchers(streams, revision..=revision) {
            self.detach(id);
            if let Some(watcher) = self.watchers.get(&id) {
                detached.push((watcher.spec.clone(), id));
            }
        }
        detached
    }

    /// Records that the watcher has all events of `revision`, which was too large for one pass.
    pub fn passed(&mut self, id: WatcherId, revision: i64) {
        self.place(id, revision + 1);
    }

    /// Records that `revision`, which was too large for one pass, could not be read.
    pub fn failed(&mut self, id: WatcherId, revision: i64) {
        if let Some(watcher) = self.watchers.get(&id) {
            self.holds.end(watcher.stream);
        }
        self.place(id, revision);
    }

    /// What [`Self::catch_up`] would read now.
    pub fn plan(&self, ready: &dyn Fn(StreamId) -> bool) -> Option<PassPlan> {
        let streams: Vec<_> = self.backlog.streams().filter(|stream| ready(*stream)).collect();
        let from = self.backlog.oldest(&streams, self.scan.map_or(i64::MIN, |scan| scan.next))?;
        let hold = self.holds.covering(from).map(|(_stream, hold)| hold);
        Some(self.plan_from(streams, from, hold))
    }

    fn plan_from(&self, streams: Vec<StreamId>, from: i64, hold: Option<Hold>) -> PassPlan {
        let events = self.pass.events.max(streams.len() / STREAMS_PER_EVENT);
        let bytes = (streams.len() * BYTES_PER_STREAM).clamp(self.pass.bytes, self.pass.bytes_max);
        let pass = Pass { events, bytes, ..self.pass };
        PassPlan { streams, from, until: self.revision, pass, hold }
    }

    /// Determines what the watchers of the pass need from each event. Events that no watcher needs
    /// are omitted.
    pub fn wanted(&self, plan: &PassPlan, events: &[EventKey]) -> BTreeMap<Revision, Wanted> {
        let next_of = |id| self.next_in(plan, id);
        let mut sharing = Sharing::new(&self.lagging, &next_of);
        let wanted = events.iter().map(|event| {
            let specs = sharing.groups(&event.key, event.at.main).map(|(_, spec)| spec);
            (event.at, Wanted::by(specs, event.is_delete))
        });
        wanted.filter(|(_, wanted)| *wanted != Wanted::No).collect()
    }

    /// The revision that the watcher needs next, if it takes part in the pass. A watcher that needs
    /// an older revision first does not.
    fn next_in(&self, plan: &PassPlan, id: WatcherId) -> Option<i64> {
        let (stream, next) = self.backlog.position(id)?;
        (next >= plan.from && plan.streams.binary_search(&stream).is_ok()).then_some(next)
    }

    /// Reads the events that the watchers of the pass need.
    fn read(&self, reader: &Reader, plan: &PassPlan) -> Result<CaughtUp, Unreadable> {
        let next_of = |id| self.next_in(plan, id);
        let mut sharing = Sharing::new(&self.lagging, &next_of);
        let mut skipped = 0;
        let (events, revision) =
            reader.events(plan.from, plan.until, &plan.pass, plan.hold.as_ref(), &mut |event| {
                let specs = sharing.groups(event.key, event.at.main).map(|(_, spec)| spec);
                let wanted = Wanted::by(specs, event.is_delete);
                if wanted == Wanted::No {
                    skipped += 1;
                }
                wanted
            })?;
        let shares = sharing.shares(&events);
        Ok(CaughtUp { events, shares, revision, skipped, again: true, ..CaughtUp::default() })
    }

    /// Removes the watchers whose next revision is compacted and not held, if there are any.
    fn drop_compacted(&mut self, streams: &[StreamId]) -> Option<CaughtUp> {
        let compacted = self.status.compacted();
        let mut ended = Vec::from_iter(std::mem::take(&mut self.too_old));
        for stream in streams {
            let oldest = self.holds.oldest_readable(*stream, compacted);
            ended.extend(self.backlog.watchers(&[*stream], i64::MIN..=oldest - 1));
        }
        if ended.is_empty() {
            return None;
        }
        for id in &ended {
            self.cancel(*id);
        }
        let compacted = ended.into_iter().map(|id| (id, compacted)).collect();
        Some(CaughtUp { compacted, again: true, ..CaughtUp::default() })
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

    /// Places the watchers whose start revision is no longer after the hub's next one.
    fn start_early(&mut self) {
        while let Some(&(start, id)) = self.early.first()
            && start <= self.revision + 1
        {
            // This also removes the watcher from `early`.
            self.place(id, start);
        }
    }

    /// Makes a watcher lagging, live or early, depending on whether `next`, the revision that it
    /// needs next, is before, at or after the hub's next revision.
    fn place(&mut self, id: WatcherId, next: i64) {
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

    /// Takes a watcher out of the indexes of its state. It gets no events, and counts as lagging.
    fn detach(&mut self, id: WatcherId) {
        let Some(Watcher { stream, state, .. }) = self.watchers.get_mut(&id) else { return };
        match std::mem::replace(state, State::Detached) {
            State::Live(group) => {
                self.live.remove(group, id);
                self.live_total -= 1;
                // Decrements the stream's count. A count that reaches 0 stays removed.
                let count = self.live_counts.remove(stream).unwrap_or(0);
                if count > 1 {
                    self.live_counts.insert(*stream, count - 1);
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
