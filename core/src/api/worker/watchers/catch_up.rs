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

use super::long::{self, Fragments, Lengths, Measured, Measuring};
use super::pacing::in_turn;
use super::round::Origin;
use super::watching::{InFragments, Inner, Watching};
use super::{encode, outbox};
use crate::api::limits::{Share, Supply, Turn};
use crate::api::status;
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
            let until = self.inner.lock().pacing.pause_end();
            match until {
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
                let reads_more = in_turn(|| self.pass()).await;
                if !reads_more && !measures_more {
                    break;
                }
            }
        }
    }

    /// Pauses the scan while there is no memory for its events. It then continues at the same
    /// revision, so each lagging watcher gets its turn.
    async fn wait_for_memory(&self) {
        let missing = self.inner.lock().prepare_wait_for_memory();
        if let Some(memory) = missing {
            // One free byte is enough, because the pass itself reserves the memory for what it
            // encodes. If this wait times out, the pass encodes nothing.
            memory.wait_for(1, Turn::Begins).await;
        }
    }

    /// Reads one slice of a long revision. Returns whether there is more to read at once.
    async fn measure_long(&self) -> bool {
        let Some(mut measuring) = self.inner.lock().measuring.pop_front() else { return false };
        let step = move || (measuring.step(), measuring);
        let Some((has_more, mut measuring)) = self.read_pools().read_events(step).await else {
            return false;
        };
        let mut inner = self.inner.lock();
        match has_more {
            Ok(true) => inner.measuring.push_front(measuring),
            Ok(false) => inner.send_measured(&mut measuring),
            Err(error) => return inner.give_up(&measuring.watchers, measuring.revision(), error),
        }
        true
    }

    /// Reads events for the lagging watchers once. Returns whether there is more to read at once.
    fn pass(&self) -> bool {
        let mut inner = self.inner.lock();
        inner.pass().unwrap_or_else(|fault| {
            inner.end_all(&fault);
            false
        })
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
    fn with_ready<T>(
        &mut self,
        then: impl FnOnce(&mut WatchHub, &dyn Fn(StreamId) -> bool) -> T,
    ) -> T {
        let Self { hub, streams, pacing, memory, .. } = self;
        pacing.before_pass(Instant::now());
        let supply = memory.supply();
        hub.set_pass_bytes(outbox::bytes_for(supply.max(Supply::Scarce)));
        let has_space = |stream| streams.get(&stream).is_some_and(|it| it.outbox.has_space(supply));
        then(hub, &|stream| has_space(stream) && !pacing.holds(stream))
    }

    pub(super) fn plan_pass(&mut self) -> Option<PassPlan> {
        self.with_ready(|hub, ready| hub.plan(ready))
    }

    fn pass(&mut self) -> Result<bool, Fault> {
        self.continue_after_fragments();
        let context = Arc::clone(&self.context);
        let misses = &context.admission.read_pools.misses;
        let began = Instant::now();
        let caught = self.with_ready(|hub, ready| {
            misses.observe(|| hub.catch_up(&context.replica.reader, ready))
        })?;
        let skipping = began.elapsed().mul_f64(caught.skipping_share());
        self.pacing.after_pass(skipping, self.hub.is_scanning(), Instant::now());
        for (id, compacted) in &caught.compacted {
            // The watcher's gathered events are dropped. The header of their response would have a
            // revision after the compacted events, so a client that resumed there would miss those.
            let Some(owner) = self.remove(*id) else { continue };
            let header = header::now(&self.context);
            owner.outbox.push(encode::compacted(header, owner.watch_id, *compacted));
        }
        self.deliver(Origin::Pass { until: caught.revision }, caught.deliveries());
        for id in &caught.live {
            self.send_gathered_if_due(*id);
            self.notify_caught_up(*id);
        }
        if self.gathering_checked.elapsed() >= GATHERED_CHECK_INTERVAL {
            self.gathering_checked = Instant::now();
            self.gathering.clone().into_iter().for_each(|id| self.send_gathered_if_due(id));
        }
        self.answer_progress();
        self.measuring.extend(caught.long.map(Measuring::new));
        Ok(caught.again)
    }

    /// Queues the responses for a long revision that has been measured. A watcher gets the events
    /// from memory if they were kept, and otherwise from the store: in fragments if it accepts
    /// them, or else in one message.
    fn send_measured(&mut self, measuring: &mut Measuring) {
        let revision = measuring.revision();
        let context = Arc::clone(&self.context);
        for Measured { watchers, spec, len, longest, count, events, kept } in
            measuring.finish(&self.memory)
        {
            for id in watchers {
                let Some((owner, now)) = self.owner(id) else { continue };
                owner.got_events = true;
                now.context.telemetry.metrics.events.inc_by(count);
                if let Some(chunk) = &kept
                    && owner.outbox.has_space(now.memory.supply())
                {
                    let is_alone = false;
                    owner.send_joined(now, chunk.clone(), revision, is_alone);
                    self.gathering.insert(id);
                    continue;
                }
                owner.send_gathered(now, revision - 1);
                let header = owner.next_header(now, revision);
                let count = usize::try_from(count).unwrap_or_default();
                let watch_id = owner.watch_id;
                let memory = owner.holder.memory.another();
                if owner.fragments {
                    let (completed, outcome) = oneshot::channel();
                    let spec = spec.clone();
                    let events = events.clone();
                    let fragments = Fragments {
                        header,
                        watch_id,
                        spec,
                        events,
                        left: len,
                        longest,
                        memory,
                        context: Arc::clone(&context),
                        completed,
                    };
                    owner.outbox.push_fragments(fragments.into_stream(), count);
                    self.in_fragments.insert(id, InFragments { revision, outcome });
                } else {
                    let lengths = Lengths { total: len, longest };
                    let response = long::whole(header, watch_id, &events, &spec, lengths, memory);
                    owner.outbox.push_events(response, count);
                }
            }
        }
        for id in &measuring.watchers {
            if !self.in_fragments.contains_key(id) {
                self.hub.passed(*id, revision);
                self.notify_caught_up(*id);
                self.send_gathered_if_due(*id);
            }
        }
    }

    /// Resumes the watchers whose last fragment of a long revision has been sent, and removes the
    /// watchers whose revision was compacted meanwhile.
    fn continue_after_fragments(&mut self) {
        for (id, mut sending) in std::mem::take(&mut self.in_fragments) {
            match sending.outcome.try_recv() {
                Ok(()) => {
                    self.hub.passed(id, sending.revision);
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

    /// Stops measuring the long revision `next`, which cannot be read. If it was compacted, the
    /// next pass tells the clients. After a fault, this ends all streams and returns `false`.
    fn give_up(&mut self, ids: &[WatcherId], next: i64, error: Unreadable) -> bool {
        ids.iter().for_each(|id| self.hub.failed(*id, next));
        let Unreadable::Fault(fault) = error else { return true };
        self.end_all(&fault);
        false
    }

    fn notify_caught_up(&self, id: WatcherId) {
        if let Some(owner) = self.owners.get(&id) {
            owner.outbox.caught_up.notify_one();
        }
    }

    fn send_gathered_if_due(&mut self, id: WatcherId) {
        if self.gathering.contains(&id)
            && let Some(reached) = self.hub.reached(id)
            && let Some((owner, now)) = self.owner(id)
            && (owner.gathered.is_none() || owner.check_gathered_due(now, reached))
        {
            owner.send_gathered(now, reached);
            self.gathering.remove(&id);
        }
    }
}
