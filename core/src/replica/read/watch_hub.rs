//! Finds the watchers of each event.
//!
//! Each serving thread has one hub. The streams to the clients are in `api/etcd/watch`. A *live*
//! watcher has all events up to [`WatchHub::revision`], and gets new ones at once. A *lagging*
//! watcher is behind, for example because its client reads slowly. It has only the revision that it
//! needs next, so it takes no memory for events. All lagging watchers of a thread are served by one
//! scan of the event log.
//!
//! A change of rights is published before the events that follow it. The hub checks the rights of
//! its watchers before it looks at events, so a watcher gets none from after its revocation.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::event_log::{Pass, Wanted};
use super::reader::{Reader, Unreadable};
use crate::domain::auth::{Caller, Need};
use crate::domain::command::Access;
use crate::domain::effects::Event;
use crate::domain::rejection::AuthError;
use crate::domain::watch::{GroupId, Registry, Spec, WatcherId};
use crate::domain::{Fault, Rejection, Version};
use crate::replica::outputs::EventBatch;
use crate::replica::status::MemberStatus;

/// How much one pass reads for lagging watchers.
pub const PASS: Pass = Pass { events: 1000, bytes: 4 << 20, revision_bytes: 16 << 20 };

/// Events for watchers with the same range and filters.
#[derive(Debug)]
pub struct Delivery<'e> {
    pub spec: Spec,
    pub watchers: Vec<WatcherId>,
    /// In order; never empty.
    pub events: Vec<&'e Event>,
    /// With these events the watchers have everything up to this revision.
    pub revision: i64,
}

impl Delivery<'_> {
    /// Bytes of the previous versions, including large values that are not read from the store yet.
    fn previous_len(&self) -> usize {
        let previous = self.events.iter().filter_map(|event| event.previous.as_ref());
        if self.spec.prev_kv { previous.map(Version::whole_len).sum() } else { 0 }
    }
}

/// The result of one pass for lagging watchers.
#[derive(Debug, Default)]
pub struct CaughtUp {
    events: Vec<Event>,
    shares: Vec<Share>,
    revision: i64,
    /// A revision with too many events for one pass, and the watchers that need it next. The caller
    /// (`api/worker/watchers/long.rs`) filters and sends the events of that revision. It leaves
    /// these watchers out of further passes until it has called [`WatchHub::passed`].
    pub long: Option<(i64, Vec<(Spec, WatcherId)>)>,
    /// Watchers whose next event is compacted, with the compacted revision. The hub has removed
    /// them.
    pub compacted: Vec<(WatcherId, i64)>,
    /// Whether another pass would find something at once.
    pub again: bool,
}

#[derive(Debug)]
struct Share {
    spec: Spec,
    watchers: Vec<WatcherId>,
    from: i64,
}

#[derive(Debug)]
struct Watcher {
    spec: Spec,
    caller: Caller,
    /// The next revision that it needs; `None` if it is live.
    next: Option<i64>,
}

/// The watchers of one serving thread.
#[derive(Debug)]
pub struct WatchHub {
    status: Arc<MemberStatus>,
    pass: Pass,
    live: Registry,
    lagging: Registry,
    watchers: HashMap<WatcherId, Watcher>,
    lagging_count: usize,
    revision: i64,
    next_id: u64,
    found: Vec<GroupId>,
    /// The number of changes of users and roles with which all watchers were checked.
    checked_changes: u64,
    revoked: Vec<(WatcherId, AuthError)>,
}

impl WatchHub {
    pub fn new(status: Arc<MemberStatus>, pass: Pass) -> Self {
        let revision = status.visible_revision();
        Self {
            status,
            pass,
            live: Registry::default(),
            lagging: Registry::default(),
            watchers: HashMap::new(),
            lagging_count: 0,
            revision,
            next_id: 0,
            found: Vec::new(),
            checked_changes: 0,
            revoked: Vec::new(),
        }
    }

    /// Live watchers have everything up to this revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Adds a watcher from revision `start` on. It is live at once if that is the hub's next
    /// revision. With an older or a later start it lags. So does a watcher "from now on" while
    /// events for this thread wait, because its start is counted from the member's visible
    /// revision. The right of `caller` must have been checked just before, on this thread.
    pub fn watch(&mut self, spec: Spec, start: i64, caller: Caller) -> WatcherId {
        self.next_id += 1;
        let id = WatcherId(self.next_id);
        let next = (start != self.revision + 1).then_some(start);
        self.registry(next.is_some()).add(&spec, id);
        self.lagging_count += usize::from(next.is_some());
        self.watchers.insert(id, Watcher { spec, caller, next });
        self.add_to_gauges(1, i64::from(next.is_some()));
        id
    }

    pub fn cancel(&mut self, id: WatcherId) {
        if let Some(watcher) = self.watchers.remove(&id) {
            let lags = watcher.next.is_some();
            self.registry(lags).remove(&watcher.spec, id);
            self.lagging_count -= usize::from(lags);
            self.add_to_gauges(-1, -i64::from(lags));
        }
    }

    /// The watchers that have lost their rights since the last call. The hub has removed them.
    pub fn take_revoked(&mut self) -> Vec<(WatcherId, AuthError)> {
        self.follow_rights();
        std::mem::take(&mut self.revoked)
    }

    fn follow_rights(&mut self) {
        let tables = self.status.auth();
        let changes = tables.switch().changes;
        if std::mem::replace(&mut self.checked_changes, changes) == changes {
            return;
        }
        let refusal = |(id, watcher): (&WatcherId, &Watcher)| {
            let need = Need::Range(Access::Read, &watcher.spec.range);
            // A range needs no lease, so nothing is read, and there is no fault.
            let checked = tables.check(&watcher.caller, &need, &|_lease, _from| Ok(None));
            Some((*id, checked.unwrap_or(Err(AuthError::Denied)).err()?))
        };
        let mut revoked: Vec<_> = self.watchers.iter().filter_map(refusal).collect();
        revoked.sort_by_key(|(id, _)| id.0);
        revoked.iter().for_each(|(id, _)| self.cancel(*id));
        self.revoked.append(&mut revoked);
    }

    /// Whether the watcher has everything up to [`Self::revision`].
    pub fn is_live(&self, id: WatcherId) -> bool {
        self.watchers.get(&id).is_some_and(|watcher| watcher.next.is_none())
    }

    pub fn has_lagging(&self) -> bool {
        self.lagging_count > 0
    }

    /// The watcher had no space for the events from revision `next` on: it lags now.
    pub fn lag(&mut self, id: WatcherId, next: i64) {
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return;
        };
        if watcher.next.replace(next).is_none() {
            let spec = watcher.spec.clone();
            self.live.remove(&spec, id);
            self.lagging.add(&spec, id);
            self.lagging_count += 1;
            self.add_to_gauges(0, 1);
        }
    }

    /// Events up to `revision` were dropped: all watchers lag now.
    pub fn gap(&mut self, revision: i64) {
        let live: Vec<_> =
            self.watchers.iter().filter(|(_, it)| it.next.is_none()).map(|(id, _)| *id).collect();
        for id in live {
            self.lag(id, self.revision + 1);
        }
        self.revision = self.revision.max(revision);
    }

    /// Finds the live watchers of new events, by their ranges and filters.
    pub fn live_deliveries<'b>(&mut self, batch: &'b EventBatch) -> Vec<Delivery<'b>> {
        self.follow_rights();
        if batch.revision <= self.revision {
            return Vec::new();
        }
        if batch.is_spilled {
            self.gap(batch.revision);
            return Vec::new();
        }
        // A hub that was made while the member was running may have the first of these events
        // already.
        let known = std::mem::replace(&mut self.revision, batch.revision);
        if self.live.is_empty() {
            return Vec::new();
        }
        self.live.settle();
        let mut shares: BTreeMap<GroupId, Vec<&'b Event>> = BTreeMap::new();
        for event in batch.events.iter().filter(|event| event.at.main > known) {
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
        let deliveries = shares.into_iter().filter_map(delivery);
        let (heavy, light): (Vec<_>, Vec<_>) =
            deliveries.partition(|delivery| delivery.previous_len() > self.pass.bytes);
        for Delivery { watchers, events, .. } in heavy {
            let next = events.first().map_or(batch.revision, |event| event.at.main);
            watchers.into_iter().for_each(|id| self.lag(id, next));
        }
        light
    }

    /// One pass for the lagging watchers that are `ready` to take events.
    pub fn catch_up(
        &mut self,
        reader: &Reader,
        ready: &dyn Fn(WatcherId) -> bool,
    ) -> Result<CaughtUp, Fault> {
        self.follow_rights();
        let mut candidates = self.candidates(ready);
        let mut caught = CaughtUp::default();
        let Some(from) = candidates.iter().map(|(_, next)| *next).min() else {
            return Ok(caught);
        };
        let (events, reached) = match self.read(reader, from) {
            Ok(read) => read,
            Err(Unreadable::Rejected(rejection)) => {
                self.drop_compacted(&candidates, rejection, &mut caught);
                return Ok(caught);
            }
            Err(Unreadable::Fault(fault)) => return Err(fault),
            Err(Unreadable::Unsortable) => return Ok(caught),
        };
        if reached < from {
            // The revision alone is too large: the caller reads it in slices.
            let waiting = candidates.iter().filter(|(_, next)| *next == from);
            let with_spec = |(id, _): &(WatcherId, i64)| {
                self.watchers.get(id).map(|watcher| (watcher.spec.clone(), *id))
            };
            caught.long = Some((from, waiting.filter_map(with_spec).collect()));
            caught.again = true;
            return Ok(caught);
        }
        candidates.retain(|(_, next)| *next <= reached);
        if !events.is_empty() {
            caught.shares = self.shares(&candidates, from);
        }
        (caught.events, caught.revision) = (events, reached);
        for (id, _) in candidates {
            self.advance(id, reached + 1);
        }
        caught.again = reached < self.revision;
        Ok(caught)
    }

    /// Records that the watcher has all events of `revision`, which was too large for one pass.
    pub fn passed(&mut self, id: WatcherId, revision: i64) {
        self.advance(id, revision + 1);
    }

    /// Lagging watchers with events to read. A watcher whose start revision has been reached
    /// becomes live.
    fn candidates(&mut self, ready: &dyn Fn(WatcherId) -> bool) -> Vec<(WatcherId, i64)> {
        let lagging = self.watchers.iter().filter_map(|(id, it)| Some((*id, it.next?)));
        let lagging: Vec<_> = lagging.collect();
        let mut candidates = Vec::new();
        for (id, next) in lagging {
            if next == self.revision + 1 {
                self.advance(id, next);
            } else if next <= self.revision && ready(id) {
                candidates.push((id, next));
            }
        }
        candidates
    }

    /// Reads the events from the revision `from` on that any lagging watcher wants, and returns the
    /// last revision that was read. [`CaughtUp::deliveries`] then filters them for each watcher.
    fn read(&mut self, reader: &Reader, from: i64) -> Result<(Vec<Event>, i64), Unreadable> {
        self.lagging.settle();
        let (lagging, found) = (&self.lagging, &mut self.found);
        reader.events((from, self.revision), &self.pass, &mut |event| {
            lagging.find(event.key, found);
            Wanted::by(found.iter().filter_map(|id| lagging.spec(*id)), event.is_delete)
        })
    }

    /// Groups the watchers by range, filters and first revision. The events of a group are encoded
    /// once.
    fn shares(&self, candidates: &[(WatcherId, i64)], from: i64) -> Vec<Share> {
        let mut shares: HashMap<(&Spec, i64), Vec<WatcherId>> = HashMap::new();
        for (id, next) in candidates {
            if let Some(watcher) = self.watchers.get(id) {
                shares.entry((&watcher.spec, (*next).max(from))).or_default().push(*id);
            }
        }
        let share = |((spec, from), watchers): ((&Spec, i64), Vec<WatcherId>)| Share {
            spec: spec.clone(),
            watchers,
            from,
        };
        shares.into_iter().map(share).collect()
    }

    fn drop_compacted(
        &mut self,
        candidates: &[(WatcherId, i64)],
        rejection: Rejection,
        caught: &mut CaughtUp,
    ) {
        let Rejection::Compacted { compacted, .. } = rejection else {
            return;
        };
        for (id, next) in candidates {
            if *next < compacted {
                self.cancel(*id);
                caught.compacted.push((*id, compacted));
            }
        }
        caught.again = self.has_lagging();
    }

    fn advance(&mut self, id: WatcherId, next: i64) {
        let revision = self.revision;
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return;
        };
        if next <= revision {
            watcher.next = Some(next);
            return;
        }
        watcher.next = None;
        let spec = watcher.spec.clone();
        self.lagging.remove(&spec, id);
        self.live.add(&spec, id);
        self.lagging_count -= 1;
        self.add_to_gauges(0, -1);
    }

    fn registry(&mut self, lags: bool) -> &mut Registry {
        if lags { &mut self.lagging } else { &mut self.live }
    }

    fn add_to_gauges(&self, watchers: i64, lagging: i64) {
        use std::sync::atomic::{AtomicUsize, Ordering};
        let add = |gauge: &AtomicUsize, by: i64| {
            // Wrapping addition of a negative number is subtraction.
            gauge.fetch_add(by.cast_unsigned() as usize, Ordering::Relaxed);
        };
        add(&self.status.watchers, watchers);
        add(&self.status.lagging_watchers, lagging);
    }
}

impl CaughtUp {
    /// The events that were read, for each watcher that wants some: its filters are applied here.
    pub fn deliveries(&self) -> impl Iterator<Item = Delivery<'_>> {
        self.shares.iter().filter_map(|share| {
            let of_share = |event: &&Event| {
                event.at.main >= share.from && share.spec.covers(&event.key, event.is_delete())
            };
            let events: Vec<_> = self.events.iter().filter(of_share).collect();
            (!events.is_empty()).then(|| Delivery {
                spec: share.spec.clone(),
                watchers: share.watchers.clone(),
                events,
                revision: self.revision,
            })
        })
    }
}
