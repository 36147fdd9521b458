//! Watches and the thread that serves them: events that are late or dropped, and clients that do
//! not read.

use metastore_core::replica::Reader;
use metastore_core::replica::Wanted;
use metastore_core::replica::read::watch_hub::{Delivery, LongRevision};
use metastore_domain::auth::Caller;
use metastore_domain::watch::{Spec, StreamId, WatcherId};
use metastore_messages::mvccpb;
use metastore_tests::client::response;

use crate::checkers::watches::Stream;
use crate::finding::{Finding, Verdict};
use crate::member::Member;
use crate::run::Plan;
use crate::workload;
use crate::world::World;

const STREAMS_MAX: usize = 8;

/// Events for one watch.
pub(crate) struct Parcel {
    pub(crate) watcher: u64,
    pub(crate) events: Vec<mvccpb::Event>,
    pub(crate) revision: i64,
}

/// What a hub has read for watches that were behind.
pub(crate) struct CaughtUp {
    pub(crate) parcels: Vec<Parcel>,
    /// Watches that have ended because what comes next is compacted, with the compacted revision.
    pub(crate) compacted: Vec<(WatcherId, i64)>,
}

/// One pass for the watches that are behind, and whose clients are `ready`.
pub(crate) fn catch_up(member: &mut Member, ready: &dyn Fn(StreamId) -> bool) -> Verdict<CaughtUp> {
    let caught = member.hub.catch_up(&member.reader, &ready);
    let caught = caught.map_err(|fault| Finding(fault.to_string()))?;
    let mut parcels = parcels(&member.reader, caught.deliveries());
    if let Some(long) = &caught.long {
        parcels.extend(long_parcels(member, long)?);
    }
    let mut compacted = caught.compacted;
    compacted.sort();
    Ok(CaughtUp { parcels, compacted })
}

impl World {
    /// A watch begins, or one ends.
    pub(crate) fn watch(&mut self) -> Verdict {
        let known = self.known();
        let (caller, spec) = match self.has_users {
            true => workload::users::watcher(&mut self.rng, &known, &self.history.model.auth),
            false => (Caller::Member, workload::spec(&mut self.rng, &known)),
        };
        let start = workload::revision(&mut self.rng, &known);
        let is_full = self.streams.len() >= STREAMS_MAX || self.rng.percent(10);
        if is_full {
            // The client cancels only a watcher that the hub still has.
            self.end_revoked()?;
        }
        let Some(member) = &mut self.member else { return Ok(()) };
        if is_full && !self.streams.is_empty() {
            let index = self.rng.below(self.streams.len());
            let id = *self.streams.keys().nth(index).unwrap();
            member.hub.cancel(WatcherId(id));
            self.streams.remove(&id);
            self.callers.remove(id);
            self.trace.line(format!("watch {id} ends"));
            return Ok(());
        }
        self.begin_watch(caller, spec, start)
    }

    /// A watch from revision `start` on; 0 is from now on.
    pub(crate) fn begin_watch(&mut self, caller: Caller, spec: Spec, start: i64) -> Verdict {
        let Some(member) = &self.member else { return Ok(()) };
        let next = if start == 0 { member.hub.revision() + 1 } else { start };
        self.add_stream(caller, Stream::new(spec, next))
    }

    /// Some time after a change of rights, the hub's thread ends the watches that have lost theirs.
    pub(crate) fn end_revoked(&mut self) -> Verdict {
        let Some(member) = &mut self.member else { return Ok(()) };
        for id in self.callers.take_revoked(member, &self.history)? {
            self.streams.remove(&id);
            self.history.tally.revoked += 1;
            self.trace.line(format!("watch {id} is revoked"));
        }
        Ok(())
    }

    /// The hub's thread takes some of the events that wait for it, or drops them.
    pub(crate) fn publish(&mut self) -> Verdict {
        for _ in 0..=self.rng.below(3) {
            let Some(member) = &mut self.member else { return Ok(()) };
            let Some(batch) = member.published.pop_front() else { return Ok(()) };
            if self.has_faults && self.rng.percent(10) {
                self.trace.line(format!("gap {}", batch.revision));
                if self.plan != Plan::LoseEvents {
                    member.hub.record_gap(batch.revision);
                }
                continue;
            }
            let parcels = parcels(&member.reader, member.hub.live_deliveries(&batch).into_iter());
            self.deliver(parcels)?;
        }
        Ok(())
    }

    pub(crate) fn catch_up(&mut self) -> Verdict {
        let asleep = self.rng.roll() % 4;
        let Some(member) = &mut self.member else { return Ok(()) };
        // Some clients do not read at the moment.
        let ready = |stream: StreamId| stream.0 as u64 != asleep;
        let CaughtUp { parcels, compacted } = catch_up(member, &ready)?;
        for (WatcherId(id), compacted) in compacted {
            let stream = self.streams.remove(&id);
            let mut stream = stream.ok_or_else(|| Finding(format!("there is no watcher {id}")))?;
            stream.compacted(compacted, &self.history.model)?;
            self.trace.line(format!("watch {id} is compacted"));
            let caller = self.callers.remove(id);
            self.add_stream(caller, stream)?;
        }
        self.deliver(parcels)
    }

    /// Hands events to their streams. Some streams are too full for them.
    fn deliver(&mut self, parcels: Vec<Parcel>) -> Verdict {
        for Parcel { watcher, events, revision } in parcels {
            let Some(member) = &mut self.member else { return Ok(()) };
            if self.has_faults && self.rng.percent(15) {
                let first = events[0].kv.as_ref().map_or(0, |kv| kv.mod_revision);
                member.hub.make_lag(WatcherId(watcher), first);
                self.trace.line(format!("watch {watcher} is full from {first}"));
                continue;
            }
            let stream = self.streams.get_mut(&watcher);
            let stream = stream.ok_or_else(|| Finding(format!("there is no watcher {watcher}")))?;
            self.callers.check_events(member, &self.history, watcher, &events)?;
            stream.deliver(&events, revision, &self.history.model)?;
            self.trace.line(format!("watch {watcher} to {revision}: {events:?}"));
        }
        Ok(())
    }

    /// Live streams have everything that the hub has.
    pub(crate) fn check_streams(&mut self) -> Verdict {
        let Some(member) = &self.member else { return Ok(()) };
        for (id, stream) in &mut self.streams {
            if member.hub.is_live(WatcherId(*id)) {
                stream.check_complete(member.hub.revision(), &self.history.model)?;
            }
        }
        Ok(())
    }
}

/// A revision that the hub does not hold in memory, read in slices.
fn long_parcels(
    member: &mut Member,
    LongRevision { events: all, watchers }: &LongRevision,
) -> Verdict<Vec<Parcel>> {
    let mut parcels = Vec::new();
    let revision = all.revision();
    for (spec, id) in watchers {
        let mut long = all.rewound();
        let mut events = Vec::new();
        while long.has_more() {
            let slice = long.read(256 << 10, &mut |event| {
                Wanted::by(Some(spec).filter(|it| it.range.contains(event.key)), event.is_delete)
            });
            let slice = slice.map_err(|error| Finding(error.to_string()))?;
            events.extend(slice.iter().map(|event| response::event(event, spec.prev_kv)));
        }
        member.hub.long_revision_sent(*id, revision);
        if !events.is_empty() {
            parcels.push(Parcel { watcher: id.0, events, revision });
        }
    }
    parcels.sort_by_key(|parcel| parcel.watcher);
    Ok(parcels)
}

/// Sorted by watcher: the hub's own order is not the same in every run.
pub(crate) fn parcels<'e>(
    reader: &Reader,
    deliveries: impl Iterator<Item = Delivery<'e>>,
) -> Vec<Parcel> {
    let mut parcels = Vec::new();
    for delivery in deliveries {
        let prev_kv = delivery.spec.prev_kv;
        let events = reader.with_previous_values(&delivery.events);
        let events: Vec<_> = events.iter().map(|it| response::event(it, prev_kv)).collect();
        let revision = delivery.revision;
        parcels.extend(delivery.watchers.into_iter().map(|WatcherId(watcher)| Parcel {
            watcher,
            events: events.clone(),
            revision,
        }));
    }
    parcels.sort_by_key(|parcel| parcel.watcher);
    parcels
}
