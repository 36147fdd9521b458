//! Serves the lagging watchers of a [`WatchHub`] from the event log in the store.
//!
//! All lagging watchers of a thread are served by one *scan* of the event log, which is divided
//! into *passes* of limited size. The cost of a pass depends on its events, on the watchers that
//! get them and on the number of lagging streams, but not on the other watchers. A *hold* protects
//! the events that a stream still needs from compaction (`watch_holds.rs`).
//!
//! A *long revision* is too large for one pass. The caller sends it in slices, and then reports the
//! result to the hub.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use metastore_domain::watch::{Scan, Sharing, Spec, StreamId, WatcherId};
use metastore_domain::{Fault, Rejection, Revision};

use super::deliveries::{CaughtUp, LongRevision};
use super::event_log::{Pass, Wanted};
use super::long_events::LongEvents;
use super::preloads::{EventKey, PassPlan};
use super::reader::{Reader, Unreadable};
use super::watch_hub::WatchHub;
use crate::replica::outputs::Hold;

/// A pass reads one event for every 4 lagging streams, if that is more than [`Pass::events`]. The
/// time that it spends on the streams then stays below the time that it spends on the events.
const STREAMS_PER_EVENT: usize = 4;
/// For the same reason it reads this many bytes for each stream, up to [`Pass::bytes_max`].
const BYTES_PER_STREAM: usize = 4 << 10;

impl WatchHub {
    /// Whether a lagging watcher of the stream needs one of these revisions next.
    pub fn lags_within(&self, stream: StreamId, revisions: RangeInclusive<i64>) -> bool {
        let oldest = self.backlog.oldest(&[stream], *revisions.start());
        oldest.is_some_and(|next| revisions.contains(&next))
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

    /// Runs one pass for the lagging watchers whose streams are `ready` to take events.
    pub fn catch_up(
        &mut self,
        reader: &Reader,
        ready: &dyn Fn(StreamId) -> bool,
    ) -> Result<CaughtUp, Fault> {
        self.cancel_unauthorized();
        self.holds.release_finished(ready);
        let streams: Vec<_> = self.backlog.streams().filter(|stream| ready(*stream)).collect();
        if let Some(result) = self.drop_compacted(&streams) {
            return Ok(result);
        }
        let Some(oldest) = self.backlog.oldest(&streams, i64::MIN) else {
            self.scan = None;
            return Ok(CaughtUp::default());
        };
        // The scan is taken out, so the next pass begins a new one unless this pass succeeds.
        let scan = self.scan.take().unwrap_or(Scan::new(oldest, self.revision));
        let Some(from) = self.backlog.oldest(&streams, scan.next) else {
            // The scan has passed all watchers that are ready. The next pass begins a new one.
            return Ok(CaughtUp { again: true, ..CaughtUp::default() });
        };

        // If a stream has a hold on these events, the pass reads them under that hold.
        let (holding_stream, hold) = self.holds.covering(from).unzip();
        let plan = self.plan_from(streams, from, hold);
        match self.read(reader, &plan) {
            Ok(result) => {
                self.scan = scan.after(result.revision, self.revision);
                Ok(self.advance_watchers(reader, plan, result))
            }
            Err(Unreadable::Rejected(Rejection::Compacted { .. })) => {
                // The events are gone, even if a hold covered them. The next pass removes the
                // watchers that needed them.
                if let Some(stream) = holding_stream {
                    self.holds.end(stream);
                }
                Ok(CaughtUp { again: true, ..CaughtUp::default() })
            }
            Err(Unreadable::Fault(fault)) => Err(fault),
            Err(Unreadable::Rejected(_) | Unreadable::Unsortable | Unreadable::NoMemory) => {
                // A read of events never fails in these ways.
                Ok(CaughtUp::default())
            }
        }
    }

    /// Moves the watchers of a pass past the revisions that it has read. Adds to `result` those
    /// that are live again, or that need a long revision next.
    fn advance_watchers(
        &mut self,
        reader: &Reader,
        plan: PassPlan,
        mut result: CaughtUp,
    ) -> CaughtUp {
        let PassPlan { streams, from, hold, .. } = plan;
        let reached = result.revision;
        if reached < from {
            // The pass could not read even its first revision, so that is a long revision.
            let watchers = self.detach_watchers_at(&streams, from);
            let events = LongEvents::new(reader, from, hold);
            result.long = Some(LongRevision { events, watchers });
        } else if reached < self.revision {
            // The watchers of the pass have advanced, but still lag.
            for stream in &streams {
                self.backlog.advance(*stream, from, reached + 1);
            }
        } else {
            // The watchers of the pass have caught up.
            result.live = self.backlog.watchers(&streams, from..=reached);
            for id in &result.live {
                self.place(*id, reached + 1);
            }
        }
        result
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
    pub fn long_revision_sent(&mut self, id: WatcherId, revision: i64) {
        self.place(id, revision + 1);
    }

    /// Records that `revision`, which was too large for one pass, could not be read.
    pub fn long_revision_failed(&mut self, id: WatcherId, revision: i64) {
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
    pub fn wanted_events(
        &self,
        plan: &PassPlan,
        events: &[EventKey],
    ) -> BTreeMap<Revision, Wanted> {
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
}
