//! The thread `consensus`: steps the replica, and hands its outcomes and events to the serving
//! threads.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};

use super::events::EventLog;
use super::maintenance::upkeep::Upkeep;
use super::net::serving::{self, Mailboxes};
use super::threads::spawn;
use crate::api::Context;
use crate::api::Telemetry;
use crate::clock;
use crate::domain::Fault;
use crate::replica::{Inbox, Outputs, Replica};

/// All that the thread needs.
pub(super) struct Consensus {
    pub replica: Replica,
    pub inbox: Arc<Inbox>,
    pub mailboxes: Mailboxes,
    pub upkeep: Arc<Upkeep>,
    pub context: Arc<Context>,
    pub heartbeat_interval: Duration,
    /// Becomes true when the log is replayed.
    pub recovered: watch::Sender<bool>,
    pub faults: mpsc::Sender<Fault>,
}

pub(super) fn start(consensus: Consensus) -> Result<JoinHandle<()>, Fault> {
    spawn("consensus".to_owned(), move || {
        let faults = consensus.faults.clone();
        if let Err(fault) = consensus.run() {
            // This fails only when the process is ending already.
            drop(faults.blocking_send(fault));
        }
    })
}

impl Consensus {
    /// The main loop: gives all queued inputs to the replica, and runs [`Self::iterate`]. The loop
    /// waits for inputs only when the replica has no more work.
    fn run(mut self) -> Result<(), Fault> {
        let (mut inputs, mut events) = (Vec::new(), EventLog::default());
        let (mut next_tick, mut has_more) = (Instant::now(), false);
        loop {
            let until_tick = next_tick.saturating_duration_since(Instant::now());
            let timeout = if has_more { Duration::ZERO } else { until_tick };
            self.inbox.take(&mut inputs, timeout);
            let is_last = self.inbox.is_closed();
            let mut outputs = Outputs::default();
            self.replica.set_now(clock::monotonic_ms());
            self.replica.set_time_of_day(clock::unix_ms());
            if Instant::now() >= next_tick {
                self.replica.tick(&mut outputs)?;
                next_tick = Instant::now() + self.heartbeat_interval;
            }
            for input in inputs.drain(..) {
                self.replica.step(input, &mut outputs)?;
            }
            has_more = self.iterate(&mut outputs)?;
            // In a single member, an iteration commits what it appends: so the clients of a whole
            // group get their responses before the next group is taken, which makes groups large.
            while has_more && self.replica.is_alone() {
                has_more = self.iterate(&mut outputs)?;
            }
            self.deliver(&mut outputs);
            if self.replica.is_recovered() {
                events.follow(&self.context);
            }
            if is_last && !has_more {
                return Ok(());
            }
        }
    }

    /// Appends new entries, applies committed entries, and syncs the log. Delivers the outcomes of
    /// applied entries before it waits for the sync. Returns whether the replica did any work.
    fn iterate(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        let has_begun = self.replica.begin(outputs)?;
        // Other members sync their logs while this one does.
        self.context.peers.send(std::mem::take(&mut outputs.packets));
        let since = Instant::now();
        let has_applied = self.replica.apply_committed(outputs)?;
        if has_applied {
            self.context.telemetry.metrics.durations.applied(since.elapsed());
            self.deliver(outputs);
        }
        let has_synced = self.replica.finish(outputs)?;
        Ok(has_begun || has_applied || has_synced)
    }

    fn deliver(&mut self, outputs: &mut Outputs) {
        let Context { replica, telemetry, peers, .. } = &*self.context;
        let (status, Telemetry { metrics, traces, .. }) = (&replica.status, telemetry);
        if std::mem::take(&mut outputs.synced) {
            metrics.log_sync.observe(status.last_sync_us() as f64 / 1e6);
        }
        if std::mem::take(&mut outputs.wrote) {
            metrics.store_write.observe(status.last_write_us() as f64 / 1e6);
        }
        for (context, times) in outputs.traced.drain(..) {
            traces.written(context, times);
        }
        for replicated in outputs.replicated.drain(..) {
            let members = status.members();
            let member = members.iter().find(|member| member.id == replicated.member);
            traces.replicated(replicated, member.map_or("", |member| &member.name));
        }
        if outputs.compacted.take().is_some() {
            self.upkeep.compacted();
        }
        peers.send(std::mem::take(&mut outputs.packets));
        outputs.refused.drain(..).for_each(|member| peers.refuse(member));
        if std::mem::take(&mut outputs.is_different) {
            status.set_different();
        }
        serving::deliver(&self.context, &self.mailboxes, outputs);
        if !*self.recovered.borrow() {
            let (done, total) = self.replica.replay_progress();
            status.set_replay(done, total);
            if self.replica.is_recovered() {
                self.recovered.send_replace(true);
            }
        }
    }
}
