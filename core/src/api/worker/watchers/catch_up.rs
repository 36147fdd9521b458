//! The task that reads events from the store for lagging watchers, which cannot get them from
//! memory.
//!
//! The hub, which is the index of the worker's watchers, scans the event log for all lagging
//! watchers together. The task drives that scan in short *passes*, and gives the events of each
//! pass to the watchers' *owners*, which form the responses (`owner.rs`). An owner may hold events
//! back to send them in one response. Such events are called *gathered*.
//!
//! A pass does not deliver a *long revision*, which has too many events for memory. It leaves that
//! revision to `long_delivery.rs`.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::watch::{StreamId, WatcherId};
use tokio::time::{Instant, timeout_at};

use super::long::Measuring;
use super::pacing::run_then_yield;
use super::round::Origin;
use super::watching::{Inner, Watching};
use super::{encode, outbox};
use crate::api::limits::{Supply, Turn};
use crate::api::status;
use crate::api::worker::header;
use crate::replica::read::preloads::PassPlan;
use crate::replica::read::watch_hub::{CaughtUp, WatchHub};

/// How often passes look for gathered events that are due although their watcher still lags.
const GATHERED_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Watching {
    /// Catches up lagging watchers, and never returns. Requests are served between two passes.
    pub async fn catch_up(&self) {
        loop {
            self.wait_for_lag_or_end_of_pause().await;
            loop {
                self.wait_for_memory().await;
                let measures_more = self.measure_long_revision().await;
                // If reads have recently missed the page cache, another thread reads the events
                // first, so that the pass does not block the worker on the disk.
                if self.read_pools().misses.are_recent() {
                    self.preload_pass().await;
                }
                let reads_more = run_then_yield(|| self.pass_or_end_streams()).await;
                if !reads_more && !measures_more {
                    break;
                }
            }
        }
    }

    /// Waits until a pass may have work. After a scan, some watchers wait during a pause, so that
    /// they can share the next scan (`pacing.rs`). The end of that pause therefore ends this wait.
    async fn wait_for_lag_or_end_of_pause(&self) {
        let pause_end = self.inner.lock().pacing.pause_end();
        match pause_end {
            Some(until) => {
                let _notified_or_timed_out = timeout_at(until, self.lagging.notified()).await;
            }
            None => self.lagging.notified().await,
        }
    }

    /// Suspends the scan while there is no memory for its events. The scan then continues at the
    /// same revision, so each lagging watcher gets its turn.
    async fn wait_for_memory(&self) {
        // A share is an account with the memory budget. This one is empty, and is used only to wait
        // without holding the lock.
        let empty_share = {
            let mut inner = self.inner.lock();
            if inner.memory.supply() != Supply::Exhausted {
                return;
            }
            // Gathered events would otherwise hold the memory that their own watcher waits for.
            inner.send_all_gathered();
            if !inner.is_any_stream_blocked_only_by_memory() {
                return;
            }
            inner.memory.empty_like()
        };
        // One free byte is enough, because the pass itself reserves the memory for what it encodes.
        // If this wait times out, the pass encodes nothing.
        empty_share.wait_for(1, Turn::Begins).await;
    }

    /// Reads events for the lagging watchers once. Returns whether there is more to read at once.
    /// A fault ends all streams.
    fn pass_or_end_streams(&self) -> bool {
        let mut inner = self.inner.lock();
        match inner.pass() {
            Ok(reads_more) => reads_more,
            Err(fault) => {
                inner.end_all_streams(&fault);
                false
            }
        }
    }
}

impl Inner {
    /// Whether the stream of a lagging watcher has space in its outbox, even under the limit that
    /// applies while memory is exhausted.
    fn is_any_stream_blocked_only_by_memory(&self) -> bool {
        let mut lagging = self.hub.lagging_streams().filter_map(|id| self.streams.get(&id));
        lagging.any(|stream| stream.outbox.has_space(Supply::Exhausted))
    }

    /// Describes what the next pass will read, so that `preload.rs` can read it first.
    pub(super) fn plan_pass(&mut self) -> Option<PassPlan> {
        let (hub, takes_part) = self.prepare_pass();
        hub.plan(&takes_part)
    }

    /// Prepares the hub and the pacing for the next pass. Returns the hub, and a predicate that
    /// says whether a stream takes part in that pass.
    fn prepare_pass(&mut self) -> (&mut WatchHub, impl Fn(StreamId) -> bool) {
        let Self { hub, streams, pacing, memory, .. } = self;
        pacing.before_pass(Instant::now());
        let supply = memory.supply();
        // Even if memory is exhausted, a pass reads as much as when it is scarce.
        hub.set_pass_bytes(outbox::bytes_max_at(supply.max(Supply::Scarce)));
        let takes_part = move |id: StreamId| {
            let has_space = streams.get(&id).is_some_and(|it| it.outbox.has_space(supply));
            has_space && !pacing.delays(id)
        };
        (hub, takes_part)
    }

    /// Reads and delivers the next part of the scan. Returns whether there is more to read at once.
    fn pass(&mut self) -> Result<bool, Fault> {
        self.continue_after_fragments();
        let found = self.read_next_part()?;
        for (id, compacted_revision) in &found.compacted {
            self.cancel_compacted(*id, *compacted_revision);
        }
        self.deliver(Origin::Pass { until: found.revision }, found.deliveries());
        for caught_up in &found.live {
            self.send_gathered_if_due(*caught_up);
            self.notify_caught_up(*caught_up);
        }
        self.send_due_gathered_periodically();
        self.answer_progress();
        if let Some(long_revision) = found.long {
            self.measuring.push_back(Measuring::new(long_revision));
        }
        Ok(found.again)
    }

    /// Reads the next part of the scan, and tells the pacing how much time was wasted on events
    /// that no watcher needed. That time determines the pause after the scan.
    fn read_next_part(&mut self) -> Result<CaughtUp, Fault> {
        let context = Arc::clone(&self.context);
        let cache_misses = &context.admission.read_pools.misses;
        let began = Instant::now();
        let found = {
            let (hub, takes_part) = self.prepare_pass();
            cache_misses.track(|| hub.catch_up(&context.replica.reader, &takes_part))?
        };
        let wasted_time = began.elapsed().mul_f64(found.skipping_share());
        self.pacing.after_pass(wasted_time, self.hub.is_scanning(), Instant::now());
        Ok(found)
    }

    /// Removes a watcher whose next event was compacted, and tells its client.
    ///
    /// The watcher's gathered events are dropped. The header of their response would have a
    /// revision after the compacted events, so a client that resumed there would miss those.
    fn cancel_compacted(&mut self, id: WatcherId, compacted_revision: i64) {
        let Some(owner) = self.remove(id) else { return };
        let header = header::now(&self.context);
        owner.outbox.push(encode::compacted(header, owner.watch_id, compacted_revision));
    }

    pub(super) fn end_all_streams(&self, fault: &Fault) {
        let status = status::fault(fault);
        for owner in self.owners.values() {
            owner.outbox.end(Some(status.clone()));
        }
    }

    pub(super) fn notify_caught_up(&self, id: WatcherId) {
        if let Some(owner) = self.owners.get(&id) {
            owner.outbox.caught_up.notify_one();
        }
    }

    /// Sends the gathered events of every watcher, whether or not they are due.
    fn send_all_gathered(&mut self) {
        for id in self.gathering.clone() {
            if let Some(reached) = self.hub.reached(id)
                && let Some((owner, worker_state)) = self.owner(id)
            {
                owner.send_gathered(worker_state, reached);
                self.gathering.remove(&id);
            }
        }
    }

    fn send_due_gathered_periodically(&mut self) {
        if self.gathering_checked.elapsed() >= GATHERED_CHECK_INTERVAL {
            self.gathering_checked = Instant::now();
            for id in self.gathering.clone() {
                self.send_gathered_if_due(id);
            }
        }
    }

    /// Sends a watcher's gathered events if its owner finds that they should wait no longer.
    pub(super) fn send_gathered_if_due(&mut self, id: WatcherId) {
        if !self.gathering.contains(&id) {
            return;
        }
        let Some(reached) = self.hub.reached(id) else { return };
        let Some((owner, worker_state)) = self.owner(id) else { return };
        // A watcher whose events were already sent only has to leave `gathering`.
        let is_due = owner.gathered.is_none() || owner.check_gathered_due(worker_state, reached);
        if is_due {
            owner.send_gathered(worker_state, reached);
            self.gathering.remove(&id);
        }
    }
}
