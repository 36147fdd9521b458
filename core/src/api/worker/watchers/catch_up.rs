//! The task that reads events from the store for lagging watchers, which cannot get them from
//! memory.
//!
//! The task works in *passes*. In each pass, the hub (the index of the worker's watchers) reads the
//! next part of its scan of the event log. A *long revision* has too many events for memory: it is
//! first measured, and then read again while it is sent (`long.rs`). *Gathered* events are held
//! back so that a watcher gets them in one response (`owner.rs`).

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::watch::{StreamId, WatcherId};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::{Instant, timeout_at};

use super::long::{self, Fragments, Measured, Measuring, Step};
use super::pacing::in_turn;
use super::round::Origin;
use super::watching::{InFragments, Inner, Watching};
use super::{encode, outbox};
use crate::api::limits::{Share, Supply, Turn};
use crate::api::status;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::replica::Unreadable;
use crate::replica::read::preloads::PassPlan;
use crate::replica::read::watch_hub::WatchHub;

/// How often passes look for gathered events that are due although their watcher still lags.
const GATHERED_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Watching {
    /// Catches up lagging watchers, and never returns. Requests are served between two passes.
    pub async fn catch_up(&self) {
        loop {
            let pause_end = self.inner.lock().pacing.pause_end();
            match pause_end {
                // The end of the pause starts a pass too, so the timeout is no error.
                Some(until) => timeout_at(until, self.lagging.notified()).await.unwrap_or_default(),
                None => self.lagging.notified().await,
            }
            loop {
                self.wait_for_memory().await;
                let measures_more = self.measure_long().await;
                if self.read_pools().misses.are_recent() {
                    self.preload_pass().await;
                }
                let reads_more = in_turn(|| self.pass_or_end_streams()).await;
                if !reads_more && !measures_more {
                    break;
                }
            }
        }
    }

    /// Pauses the scan while there is no memory for its events. It then continues at the same
    /// revision, so each lagging watcher gets its turn.
    async fn wait_for_memory(&self) {
        let share_to_wait_with = self.inner.lock().prepare_wait_for_memory();
        if let Some(memory) = share_to_wait_with {
            // One free byte is enough, because the pass itself reserves the memory for what it
            // encodes. If this wait times out, the pass encodes nothing.
            memory.wait_for(1, Turn::Begins).await;
        }
    }

    /// Reads one slice of a long revision. Returns whether there is more to read at once.
    async fn measure_long(&self) -> bool {
        let Some(mut measuring) = self.inner.lock().measuring.pop_front() else { return false };
        // The read may run on another thread, so it takes `measuring` and gives it back.
        let read_slice = move || (measuring.step(), measuring);
        let Some((step, mut measuring)) = self.read_pools().read_events(read_slice).await else {
            return false;
        };
        let mut inner = self.inner.lock();
        match step {
            Ok(Step::MoreSlices) => inner.measuring.push_front(measuring),
            Ok(Step::Finished) => inner.send_measured(&mut measuring),
            Err(error) => {
                for id in &measuring.watchers {
                    inner.hub.long_revision_failed(*id, measuring.revision());
                }
                // If the revision was compacted instead, the next pass tells the clients.
                if let Unreadable::Fault(fault) = error {
                    inner.end_all(&fault);
                    return false;
                }
            }
        }
        true
    }

    /// Reads events for the lagging watchers once. Returns whether there is more to read at once.
    /// A fault ends all streams.
    fn pass_or_end_streams(&self) -> bool {
        let mut inner = self.inner.lock();
        match inner.pass() {
            Ok(reads_more) => reads_more,
            Err(fault) => {
                inner.end_all(&fault);
                false
            }
        }
    }
}

impl Inner {
    /// If the memory for events is exhausted, sends all gathered events. Then returns an empty
    /// share of that memory to wait with, if a lagging watcher lacks nothing but memory to
    /// continue.
    fn prepare_wait_for_memory(&mut self) -> Option<Share> {
        if self.memory.supply() > Supply::Exhausted {
            return None;
        }
        // Gathered events would otherwise hold the memory that their own watcher is waiting for.
        for id in self.gathering.clone() {
            if let Some(reached) = self.hub.reached(id)
                && let Some((owner, now)) = self.owner(id)
            {
                owner.send_gathered(now, reached);
                self.gathering.remove(&id);
            }
        }
        let mut lagging = self.hub.lagging_streams().filter_map(|id| self.streams.get(&id));
        let has_space = lagging.any(|stream| stream.outbox.has_space(Supply::Exhausted));
        has_space.then(|| self.memory.another())
    }

    fn end_all(&self, fault: &Fault) {
        let status = status::fault(fault);
        for owner in self.owners.values() {
            owner.outbox.end(Some(status.clone()));
        }
    }

    /// Prepares the hub and the pacing for the next pass. Then calls `then` with the hub, and with
    /// a predicate that says whether a stream takes part in that pass.
    fn prepare_pass<T>(
        &mut self,
        then: impl FnOnce(&mut WatchHub, &dyn Fn(StreamId) -> bool) -> T,
    ) -> T {
        let Self { hub, streams, pacing, memory, .. } = self;
        pacing.before_pass(Instant::now());
        let supply = memory.supply();
        // Even if memory is exhausted, a pass reads as much as when it is scarce.
        hub.set_pass_bytes(outbox::bytes_for(supply.max(Supply::Scarce)));
        let has_space = |stream| streams.get(&stream).is_some_and(|it| it.outbox.has_space(supply));
        then(hub, &|stream| has_space(stream) && !pacing.holds(stream))
    }

    pub(super) fn plan_pass(&mut self) -> Option<PassPlan> {
        self.prepare_pass(|hub, takes_part| hub.plan(takes_part))
    }

    /// Reads and delivers the next part of the scan. Returns whether there is more to read at once.
    fn pass(&mut self) -> Result<bool, Fault> {
        self.continue_after_fragments();
        let context = Arc::clone(&self.context);
        let misses = &context.admission.read_pools.misses;
        let began = Instant::now();
        let found = self.prepare_pass(|hub, takes_part| {
            misses.track(|| hub.catch_up(&context.replica.reader, takes_part))
        })?;
        let skipping_time = began.elapsed().mul_f64(found.skipping_share());
        self.pacing.after_pass(skipping_time, self.hub.is_scanning(), Instant::now());
        for (id, compacted) in &found.compacted {
            // The watcher's gathered events are dropped. The header of their response would have a
            // revision after the compacted events, so a client that resumed there would miss those.
            let Some(owner) = self.remove(*id) else { continue };
            let header = header::now(&self.context);
            owner.outbox.push(encode::compacted(header, owner.watch_id, *compacted));
        }
        self.deliver(Origin::Pass { until: found.revision }, found.deliveries());
        for id in &found.live {
            self.send_gathered_if_due(*id);
            self.notify_caught_up(*id);
        }
        if self.gathering_checked.elapsed() >= GATHERED_CHECK_INTERVAL {
            self.gathering_checked = Instant::now();
            for id in self.gathering.clone() {
                self.send_gathered_if_due(id);
            }
        }
        self.answer_progress();
        if let Some(long_revision) = found.long {
            self.measuring.push_back(Measuring::new(long_revision));
        }
        Ok(found.again)
    }

    /// Queues the responses for a long revision that has been measured. Its watchers continue with
    /// the next revision, except those that must first get all their fragments.
    fn send_measured(&mut self, measuring: &mut Measuring) {
        let context = Arc::clone(&self.context);
        let revision = measuring.revision();
        for group in measuring.finish(&self.memory) {
            for id in &group.watchers {
                self.send_long_revision(&context, *id, revision, &group);
            }
        }
        for id in &measuring.watchers {
            if !self.in_fragments.contains_key(id) {
                self.hub.long_revision_sent(*id, revision);
                self.notify_caught_up(*id);
                self.send_gathered_if_due(*id);
            }
        }
    }

    /// Queues a long revision for one watcher of `group`. The events come from memory if they were
    /// kept and the outbox has space. Otherwise they are read from the store again: in fragments if
    /// the watcher accepts them, or else for one message.
    fn send_long_revision(
        &mut self,
        context: &Arc<Context>,
        id: WatcherId,
        revision: i64,
        group: &Measured,
    ) {
        let Some((owner, now)) = self.owner(id) else { return };
        owner.got_events = true;
        context.telemetry.metrics.events.inc_by(group.count);
        if let Some(chunk) = &group.kept
            && owner.outbox.has_space(now.memory.supply())
        {
            let is_alone = false;
            owner.send_joined(now, chunk.clone(), revision, is_alone);
            self.gathering.insert(id);
            return;
        }

        owner.send_gathered(now, revision - 1);
        let header = owner.next_header(now, revision);
        let count = usize::try_from(group.count).unwrap_or_default();
        let memory = owner.stream_client.memory.another();
        if !owner.accepts_fragments {
            owner.outbox.push_events(long::whole(header, owner.watch_id, group, memory), count);
            return;
        }
        let (completed, outcome) = oneshot::channel();
        let fragments = Fragments {
            header,
            watch_id: owner.watch_id,
            spec: group.spec.clone(),
            events: group.events.clone(),
            unsent_bytes: group.total_bytes,
            longest_event_bytes: group.longest_event_bytes,
            memory,
            context: Arc::clone(context),
            completed,
        };
        owner.outbox.push_fragments(fragments.into_stream(), count);
        self.in_fragments.insert(id, InFragments { revision, outcome });
    }

    /// Resumes the watchers whose last fragment of a long revision has been sent, and removes the
    /// watchers whose revision was compacted meanwhile.
    fn continue_after_fragments(&mut self) {
        for (id, mut sending) in std::mem::take(&mut self.in_fragments) {
            match sending.outcome.try_recv() {
                Ok(()) => {
                    self.hub.long_revision_sent(id, sending.revision);
                    self.notify_caught_up(id);
                }
                Err(TryRecvError::Empty) => {
                    self.in_fragments.insert(id, sending);
                }
                Err(TryRecvError::Closed) => {
                    self.hub.cancel(id);
                    self.remove(id);
                }
            }
        }
    }

    fn notify_caught_up(&self, id: WatcherId) {
        if let Some(owner) = self.owners.get(&id) {
            owner.outbox.caught_up.notify_one();
        }
    }

    fn send_gathered_if_due(&mut self, id: WatcherId) {
        if !self.gathering.contains(&id) {
            return;
        }
        let Some(reached) = self.hub.reached(id) else { return };
        let Some((owner, now)) = self.owner(id) else { return };
        // A watcher whose events were already sent only has to leave `gathering`.
        let is_due = owner.gathered.is_none() || owner.check_gathered_due(now, reached);
        if is_due {
            owner.send_gathered(now, reached);
            self.gathering.remove(&id);
        }
    }
}
