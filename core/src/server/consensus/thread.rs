//! The thread `consensus`. It feeds inputs to the replica, which contains Raft and the state
//! machine, and passes the resulting outcomes and events to the serving threads. Committed entries
//! are applied in *jobs*, which run on this thread or on the thread `apply`.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use metastore_domain::Fault;
use tokio::sync::{mpsc, watch};

use super::apply::{self, ApplyThread};
use super::prefetch::PrefetchThread;
use crate::api::Context;
use crate::api::Telemetry;
use crate::clock;
use crate::replica::{Inbox, Input, MemberStatus, Outputs, Replica};
use crate::server::events::EventLog;
use crate::server::maintenance::upkeep::Upkeep;
use crate::server::net::mailboxes::Mailboxes;
use crate::server::threads::spawn;

/// Rows are prefetched only for a job with at least this many entries. A smaller job reads its rows
/// in less time than another thread needs to wake up.
const PREFETCH_ENTRIES: usize = 128;

/// All that the thread needs.
pub(in crate::server) struct Consensus {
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

pub(in crate::server) fn start(consensus: Consensus) -> Result<JoinHandle<()>, Fault> {
    let apply = ApplyThread::start(Arc::clone(&consensus.context))?;
    let prefetch = PrefetchThread::start()?;
    spawn("consensus".to_owned(), move || {
        let faults = consensus.faults.clone();
        match consensus.run(apply, &prefetch) {
            Ok(()) => prefetch.stop(),
            // This fails only when the process is ending already.
            Err(fault) => drop(faults.blocking_send(fault)),
        }
    })
}

impl Consensus {
    /// The main loop: gives all queued inputs to the replica, and runs [`Self::iterate`]. The loop
    /// waits for inputs only when the replica has no more work.
    fn run(mut self, mut apply: ApplyThread, prefetch: &PrefetchThread) -> Result<(), Fault> {
        let mut inputs = Vec::new();
        let mut event_log = EventLog::default();
        let mut next_tick = Instant::now();
        let mut has_more_work = false;
        loop {
            self.wait_for_inputs(&mut inputs, next_tick, has_more_work);
            let is_stopping = self.inbox.is_closed();

            let finished = apply.take_finished(is_stopping)?;
            let mut outputs = Outputs::default();
            self.replica.set_now(clock::monotonic_ms());
            self.replica.set_time_of_day(clock::unix_ms());
            let has_finished_job = finished.is_some();
            if let Some(job) = finished {
                self.replica.finish_job(job, &mut outputs)?;
                self.deliver(&mut outputs);
            }
            // A full backlog means that the log may contain any number of further entries. The stop
            // does not wait for them, and the next start applies them.
            if is_stopping && self.replica.is_backlog_full() {
                return Ok(());
            }

            if Instant::now() >= next_tick {
                self.replica.tick(&mut outputs);
                self.mailboxes.tick();
                next_tick = Instant::now() + self.heartbeat_interval;
            }
            for input in inputs.drain(..) {
                self.replica.step(input, &mut outputs)?;
            }

            let has_worked = self.iterate(&mut apply, prefetch, &mut outputs)?;
            // If a job has finished, this iteration has reported it to Raft, which may have created
            // work for the next iteration.
            has_more_work = has_worked || has_finished_job;
            // A single member commits whatever it has synced. It responds to that whole group
            // before it takes new proposals, so that more proposals accumulate and share the next
            // sync.
            while has_more_work && self.replica.is_alone() {
                self.replica.set_now(clock::monotonic_ms());
                has_more_work = self.iterate(&mut apply, prefetch, &mut outputs)?;
            }
            self.deliver(&mut outputs);

            if self.replica.is_recovered() {
                event_log.log_changes(&self.context);
            }
            // The replica lends its state machine to a job for as long as the job runs.
            let has_running_job = self.replica.machine().is_none();
            if is_stopping && !has_more_work && !has_running_job {
                return Ok(());
            }
        }
    }

    /// Moves the queued inputs into `inputs`. If there are none, waits for one until the next tick
    /// or until the replica has work that is due. Does not wait if `has_more_work` is set.
    fn wait_for_inputs(&self, inputs: &mut Vec<Input>, next_tick: Instant, has_more_work: bool) {
        let until_tick = next_tick.saturating_duration_since(Instant::now());
        // The order of these two calls matters. If the next sync becomes due between them,
        // `takes_proposals` is true, so waiting proposals are not left in the inbox.
        let due_in = self.replica.due_in();
        let takes_proposals = self.replica.takes_proposals();
        let timeout = if has_more_work {
            Duration::ZERO
        } else {
            due_in.map_or(until_tick, |due_in| due_in.min(until_tick))
        };
        self.inbox.take(inputs, timeout, takes_proposals);
    }

    /// Appends new entries, applies committed entries, and syncs the log. Returns whether the
    /// replica did any work.
    fn iterate(
        &mut self,
        apply: &mut ApplyThread,
        prefetch: &PrefetchThread,
        outputs: &mut Outputs,
    ) -> Result<bool, Fault> {
        let mut has_worked = self.replica.begin(outputs)?;
        // The packets are sent before the sync ends, so that all members sync their logs in
        // parallel.
        self.context.peers.send(std::mem::take(&mut outputs.packets));
        loop {
            if let Some(read) = self.replica.next_prefetch(PREFETCH_ENTRIES)? {
                prefetch.submit(read);
            }
            let Some(job) = self.replica.next_job()? else { break };
            if self.replica.may_run_inline(&job) {
                let finished = apply::run(job, &self.context)?;
                self.replica.finish_job(finished, outputs)?;
                self.deliver(outputs);
                has_worked = true;
            } else {
                apply.submit(job)?;
            }
        }
        has_worked |= self.replica.finish(outputs)?;
        Ok(has_worked)
    }

    /// Empties `outputs`: records metrics and traces, sends packets to other members, and passes
    /// outcomes and events to the serving threads. During the replay it also reports the progress.
    fn deliver(&mut self, outputs: &mut Outputs) {
        let Context { replica, telemetry, peers, .. } = &*self.context;
        let status = &replica.status;
        record_telemetry(telemetry, status, outputs);

        // After a compaction there is space to reclaim, and after a large (spilled) delete a flush
        // may be due.
        let has_compacted = outputs.compacted.take().is_some();
        if has_compacted || outputs.events.iter().any(|it| it.is_spilled) {
            self.upkeep.wake();
        }
        peers.send(std::mem::take(&mut outputs.packets));
        outputs.refused.drain(..).for_each(|member| peers.refuse(member));
        if std::mem::take(&mut outputs.differs_from_majority) {
            status.update(|state| state.is_different = true);
        }
        self.mailboxes.deliver(&self.context, outputs);
        if !*self.recovered.borrow() {
            let progress = self.replica.replay_progress();
            status.set_replay(progress.done, progress.total);
            if self.replica.is_recovered() {
                self.recovered.send_replace(true);
            }
        }
    }
}

/// Takes the measurements out of `outputs`, and records them as metrics and traces.
fn record_telemetry(telemetry: &Telemetry, status: &MemberStatus, outputs: &mut Outputs) {
    let Telemetry { metrics, traces, .. } = telemetry;
    if std::mem::take(&mut outputs.synced) {
        metrics.log_sync.observe(status.last_sync_us() as f64 / 1e6);
    }
    if std::mem::take(&mut outputs.wrote) {
        metrics.store_write.observe(status.last_write_us() as f64 / 1e6);
    }
    for (trace_context, times) in outputs.traced.drain(..) {
        traces.written(trace_context, times);
    }
    for replicated in outputs.replicated.drain(..) {
        let members = status.members();
        let member = members.iter().find(|member| member.id == replicated.member);
        traces.replicated(replicated, member.map_or("", |member| &member.name));
    }
}
