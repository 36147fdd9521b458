//! [`Replica`], which combines one member's raft node and state machine, and the order of its work.
//!
//! Packets are handled at once, whereas proposals and reads wait for the next *iteration*. An
//! iteration has three parts: [`Replica::begin`] appends the proposals to the log, `apply.rs`
//! applies the committed entries, and [`Replica::finish`] collects the results of the log's syncs.
//! Syncs normally run in the background. An iteration waits for a sync only in a cluster of one
//! member with a fast disk, and only if it has nothing else to do.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::alarm::Alarms;
use metastore_domain::cluster::membership::Membership;
use metastore_messages::peer::{Message as WireMessage, Progress};

use super::job::Applier;
use super::stored_log;
use crate::raft::{Driver, DriverConfig, LogStore, RaftStatus, Role, Stored, TraceContext};
use crate::replica::cluster::behind::Behind;
use crate::replica::cluster::checksums::{ConsistencyCheck, OwnSums};
use crate::replica::cluster::read_index::{ReadIndexQueue, Requester};
use crate::replica::cluster::slow_leader::SlowLeader;
use crate::replica::cluster::spares::{Spares, Survey};
use crate::replica::cluster::successors::Successors;
use crate::replica::cluster::vacancies::Scan;
use crate::replica::config::ReplicaConfig;
use crate::replica::deadline::LeaderClock;
use crate::replica::inbox::Input;
use crate::replica::lease::expiry::Expiry;
use crate::replica::lease::keeper::LeaseKeeper;
use crate::replica::outputs::Outputs;
use crate::replica::space::alarms::AlarmLog;
use crate::replica::status::delays::Delays;
use crate::replica::status::{MemberStatus, Operation, ReplayProgress};
use crate::replica::timing::stages::{ReadyTimes, ReplicationTimes, WriteTimes};
use crate::replica::timing::steady_time::SteadyTime;
use crate::replica::write::groups::Backlog;
use crate::replica::write::prefetch::NextGroup;
use crate::replica::write::proposals::{ForwardedProposals, OwnProposals};
use crate::replica::write::proposer::InternalCounters;
use crate::store::{Applied, Store};

/// One member's state machine and its consensus.
#[derive(Debug)]
pub struct Replica {
    pub(super) config: ReplicaConfig,
    pub(super) status: Arc<MemberStatus>,
    /// On the monotonic clock.
    pub(super) now_ms: i64,
    pub(super) time: SteadyTime,
    /// The time of day that new entries get. `None`: the log is not stored for backups.
    pub(super) time_of_day: Option<metastore_backups::Reading>,

    // The log.
    pub(super) driver: Driver,
    /// The newest index that was known to be committed when the log was opened.
    pub(super) replay_until: u64,
    /// Whether this member has applied all entries that it knew to be committed, at least once
    /// since its start.
    pub(super) is_recovered: bool,
    /// Some member may still need the entries of the log from this index on. `None`: not known yet.
    pub(super) keep_from: Option<u64>,
    /// The newest entry whose changes the store has flushed. It is set until the log has been
    /// truncated accordingly.
    pub(super) flushed: Option<u64>,
    /// When the current sync of the log began. `None`: no sync is under way.
    pub(super) syncing_since: Option<i64>,
    /// The last seen count of the steps that the log has taken to switch to a new file. A change
    /// shows that the disk works, so it restarts `syncing_since`.
    rollover_stages: u64,
    /// The newest entry that the previous iteration knew to be committed.
    pub(super) last_commit: u64,
    /// When the commit index last advanced. It is the current time while this member does not lead,
    /// or has no uncommitted entries. `None` before the first iteration.
    pub(super) commit_moved_at: Option<i64>,
    /// When the last iteration ended.
    pub(super) iteration_ended_at: i64,

    // The state machine.
    /// `None` while an apply job owns the applier. The next four fields are copies of its state at
    /// the end of the last job.
    pub(super) applier: Option<Box<Applier>>,
    pub(super) applied: Applied,
    pub(super) revision: i64,
    pub(super) membership: Membership,
    pub(super) alarms: Alarms,
    /// The newest entry that the store had at the start.
    pub(super) applied_at_open: u64,
    /// Committed entries that wait to be applied.
    pub(super) backlog: Backlog,
    /// The group for the next job, if it was formed early so that its rows can be prefetched.
    pub(super) next_group: Option<NextGroup>,
    pub(super) store: Store,
    pub(super) leases: Arc<LeaseKeeper>,
    pub(super) alarm_log: AlarmLog,

    // Proposals and reads.
    /// The proposals of this member that have no outcome yet.
    pub(super) own: OwnProposals,
    /// Whether the last iteration appended no proposals because the log was not ready for another
    /// sync.
    pub(super) is_paced: bool,
    /// The term and the leader to which proposals were forwarded last. When the pair changes, all
    /// unapplied proposals of the current term are sent again.
    pub(super) forwards_to: Option<(u64, u64)>,
    /// The estimate of the leader's clock, from the newest message that contained a reading.
    pub(super) leader_clock: Option<LeaderClock>,
    pub(super) internal_counters: InternalCounters,
    /// When the replica last checked whether an internal proposal is due, such as a lease expiry.
    pub(super) periodic_check_at: i64,
    pub(super) read_index: ReadIndexQueue,

    // The other members.
    /// The end of the log at the last change of members. A removed member has no later entry.
    pub(super) last_shared: u64,
    /// This member's checksums for the consistency check.
    pub(super) own_sums: OwnSums,
    pub(super) delays: Delays,
    pub(super) behind: Behind,
    pub(super) vacancy_scan: Scan,
    pub(super) spares: Spares,
    pub(super) successors: Successors,
    /// The members whose different history was already reported in a log message.
    pub(super) other_histories: BTreeSet<u64>,

    pub(super) leadership: Option<Leadership>,

    // Work that a leader begins, and that outlasts its leadership.
    /// The revocations that it has proposed may still be committed under the next leader.
    pub(super) expiry: Expiry,
    pub(super) is_expiry_due: bool,
    /// When the replica last looked for leases that need a checkpoint.
    pub(super) checkpoints_at: i64,
    /// The followers' progress, to be sent with the next raft messages.
    pub(super) unsent_progress: Vec<Progress>,
    /// Measures how long followers take to sync traced entries. Each measurement ends with an
    /// acknowledgement or with a timeout.
    pub(super) replications: ReplicationTimes,

    // The stages of writes.
    /// When recent entries were appended, synced and committed.
    pub(super) written: ReadyTimes,
    /// The traces of commands that this member has applied, but has not synced yet.
    pub(super) unsynced_traces: Vec<(TraceContext, WriteTimes)>,
}

impl Replica {
    /// Opens the state machine and the log. The first iterations replay the log.
    pub fn open(
        config: ReplicaConfig,
        store: Store,
        log: Box<dyn LogStore>,
        status: Arc<MemberStatus>,
        leases: Arc<LeaseKeeper>,
    ) -> Result<Self, Fault> {
        let recovered = store.recover()?;
        let driver_config =
            DriverConfig { member: config.member, election_ticks: config.election_ticks };
        let applied = recovered.applied;
        let configuration = &recovered.configuration;
        let lineage = &recovered.lineage;
        let stored = Stored { applied: applied.index, configuration, lineage };
        let driver = Driver::open(driver_config, log, stored)?;
        let applier = Applier::open(&config, store, recovered.machine, applied, &status, &leases)?;
        let machine = &applier.machine;
        let newest_mark = machine.marks.points().last().map(|(at, _)| *at);
        let replica = Self {
            config,
            replay_until: driver.committed_at_open(),
            keep_from: None,
            flushed: None,
            behind: Behind::new(config.election_timeout_ms),
            vacancy_scan: Scan::default(),
            spares: Spares::new(config.election_timeout_ms),
            successors: Successors::new(config.election_timeout_ms),
            other_histories: BTreeSet::new(),
            unsent_progress: Vec::new(),
            last_commit: 0,
            driver,
            expiry: Expiry::new(Arc::clone(&status), Arc::clone(&leases)),
            is_expiry_due: false,
            applied,
            revision: machine.revision,
            membership: machine.membership.clone(),
            alarms: machine.alarms.clone(),
            store: applier.store.clone(),
            applier: Some(Box::new(applier)),
            applied_at_open: applied.index,
            backlog: Backlog::default(),
            next_group: None,
            last_shared: 0,
            own_sums: OwnSums::default(),
            written: ReadyTimes::default(),
            unsynced_traces: Vec::new(),
            replications: ReplicationTimes::default(),
            delays: Delays::new(config.member, config.heartbeat_ms()),
            own: OwnProposals::default(),
            is_paced: false,
            forwards_to: None,
            leader_clock: None,
            read_index: new_read_index_queue(&config),
            status,
            leases,
            internal_counters: InternalCounters::default(),
            periodic_check_at: 0,
            checkpoints_at: 0,
            alarm_log: AlarmLog::default(),
            is_recovered: false,
            leadership: None,
            syncing_since: None,
            rollover_stages: 0,
            commit_moved_at: None,
            iteration_ended_at: 0,
            now_ms: 0,
            time_of_day: None,
            // The loop runs several times per election timeout, so a longer gap is a pause.
            time: SteadyTime::open(newest_mark, config.unix_ms, config.election_timeout_ms),
        };
        replica.publish(&replica.driver.raft_status());
        replica.set_time();
        Ok(replica)
    }

    /// Takes one input.
    pub fn step(&mut self, input: Input, outputs: &mut Outputs) -> Result<(), Fault> {
        match input {
            Input::Propose(proposal, call) => self.add_proposal(proposal, call),
            Input::Withdraw { counter } => self.own.withdraw(counter),
            Input::Read { round } => self.read_index.add(Requester::Read(round)),
            Input::Durable { index } => {
                self.flushed = Some(index);
                self.truncate_log()?;
            }
            Input::ReadLog(read) => {
                self.status.enter(Operation::StoreRead);
                let applied = self.applied.index;
                let batch =
                    stored_log::read(&mut self.driver, read.from_index, applied, self.revision);
                (read.respond)(batch);
                self.status.leave();
            }
            Input::Packet { from, packet } => self.take_packet(from, packet, outputs)?,
            Input::Connected { peer } => {
                // The next iteration then forwards all unapplied proposals of this term again.
                self.forwards_to.take_if(|(_, leader)| *leader == peer);
                self.own_sums.handle_reconnect(peer);
            }
            Input::Unreachable { peer } => self.driver.unreachable(peer),
            Input::Hashes(hashes) => self.compare_hashes(&hashes, outputs),
            Input::Transfer { to, repeats } => self.driver.transfer(to, repeats),
        }
        Ok(())
    }

    /// Sets the monotonic clock. To be called before each run of steps.
    pub fn set_now(&mut self, monotonic_ms: i64) {
        self.now_ms = monotonic_ms;
        self.leases.set_now(monotonic_ms);
        // Time marks record which revision was the newest at a steady time, and must not make a
        // change look older than it is. So the steady time stops if the leader has pending entries
        // and nothing was committed for an election timeout.
        let timeout_ms = self.config.election_timeout_ms;
        let is_stuck = self.commit_moved_at.is_some_and(|at| monotonic_ms - at > timeout_ms);
        self.time.advance(monotonic_ms, is_stuck);
        self.set_time();
    }

    /// Sets the time of day, after [`Self::set_now`]. Only the stored log of backups needs it.
    pub fn set_time_of_day(&mut self, unix_ms: i64) {
        self.time_of_day = self.status.stored_log.time_of_day(unix_ms, self.now_ms);
    }

    /// The first part of an iteration: appends to the log what was proposed, and starts to sync it
    /// if there is something to do meanwhile. Returns whether there was anything to do.
    pub fn begin(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        let raft_status = self.driver.raft_status();
        self.submit_proposals(&raft_status, outputs);
        self.request_read_index(&raft_status, outputs);
        let append_began = (self.config.clock)();
        self.status.enter(Operation::LogAppend);
        self.driver.withhold_committed(self.is_backlog_full());
        let iteration = self.driver.begin()?;
        let has_committed = iteration.as_ref().is_some_and(|it| !it.committed.is_empty());
        // Entries that were appended during an earlier sync may still need one.
        if !self.waits_for_syncs() || has_committed {
            self.driver.start_sync()?;
        }
        self.status.leave();

        let Some(iteration) = iteration else { return Ok(false) };
        self.written.record_append(self.driver.last_index(), append_began, (self.config.clock)());
        for (number, index) in iteration.reads {
            for (member, read_index) in self.read_index.complete(number, index) {
                outputs.packet_to(member).read_index = Some(read_index);
            }
        }
        if let Some(last) = iteration.committed.last() {
            self.written.record_commit(last.index, (self.config.clock)());
            let bytes = iteration.committed.iter().map(|entry| entry.payload.len());
            self.status.add_applied_bytes(bytes.sum());
            self.backlog.extend(iteration.committed);
        }

        self.fill_packets(iteration.messages, &raft_status, outputs);
        Ok(true)
    }

    /// Adds raft's `messages`, each given with its receiver, to the outgoing packets, together with
    /// the reports that accompany them. `raft_status` is from the start of the iteration.
    fn fill_packets(
        &mut self,
        messages: Vec<(u64, WireMessage)>,
        raft_status: &RaftStatus,
        outputs: &mut Outputs,
    ) {
        let mut progress = Vec::new();
        if !messages.is_empty() {
            // Publish the role before the messages leave. They may let another member lead, and
            // then no reader may still treat this member as the sole voter.
            self.publish(&self.driver.raft_status());
            if self.leads() {
                self.keep_from = Some(self.driver.durable_everywhere() + 1);
            }
            progress = std::mem::take(&mut self.unsent_progress);
        }
        for member in self.driver.take_behind() {
            outputs.packet_to(member).is_behind = true;
        }
        for (to, mut message) in messages {
            message.leader_clock = (raft_status.role == Role::Leader).then_some(self.now_ms);
            let packet = outputs.packet_to(to);
            // The packet may still have the progress of an earlier iteration.
            if !progress.is_empty() {
                packet.progress.clone_from(&progress);
            }
            packet.messages.push(message);
            packet.keep_for_snapshot = self.status.sent_snapshots.report(self.leads(), self.now_ms);
            self.add_space_report(raft_status, to, packet);
            if self.leads() {
                packet.keep_from = self.keep_from.unwrap_or_default();
                packet.commit = self.last_commit;
            }
        }
    }

    /// Marks the committed entries as applied, before they are. Only the simulator calls it, as a
    /// planted bug that its checks must find.
    #[cfg(debug_assertions)]
    pub fn count_as_applied(&mut self) {
        if let Some(last) = self.backlog.last_index() {
            self.driver.pretend_applied_to(last);
        }
    }

    /// Whether [`Self::finish`] waits for the sync, instead of letting it run in the background.
    /// Waiting saves two thread switches.
    fn waits_for_syncs(&self) -> bool {
        self.driver.is_alone() && self.applier.is_some() && self.driver.syncs_quickly()
    }

    /// The time until the replica has work to do even without a new input, or `None` if it has
    /// none. Ticks, and the ends of syncs and jobs, are not considered.
    pub fn due_in(&self) -> Option<Duration> {
        if self.driver.needs_sync() {
            return self.driver.sync_delay();
        }
        // Otherwise only proposals can be due, which wait until the log is ready for another sync.
        let delay = self.driver.sync_delay()?;
        let proposals_may_wait = self.leads() && (self.is_paced || !delay.is_zero());
        proposals_may_wait.then_some(delay)
    }

    /// Whether a new proposal could be appended or forwarded at once. If not, it has to wait until
    /// [`Self::due_in`] has passed or a sync has ended.
    pub fn takes_proposals(&self) -> bool {
        !self.leads() || self.driver.sync_delay() == Some(Duration::ZERO)
    }

    /// The third part: takes the result of the log's sync, and publishes the new state. Returns
    /// whether there may be more to do.
    pub fn finish(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        let status = Arc::clone(&self.status);
        let wait = self.waits_for_syncs();
        let sync_took_us = self.driver.finish(wait, &mut |is_syncing| {
            if is_syncing { status.enter(Operation::LogSync) } else { status.leave() }
        })?;
        let has_synced = sync_took_us.is_some();
        if has_synced || !self.driver.is_syncing() {
            self.status.set_synced_term(self.driver.synced_term());
        }
        if let Some(took_us) = sync_took_us {
            self.record_sync(took_us, outputs);
        }
        self.update_syncing_since(has_synced);

        self.driver.applied_to(self.applied.index);
        let raft_status = self.driver.raft_status();
        self.update_from_raft(&raft_status);
        self.set_vacancy(&raft_status)?;
        self.send_checksums(&raft_status, outputs);
        if !self.replications.is_empty() {
            let followers = self.driver.followers();
            let now = (self.config.clock)();
            self.replications.collect(&followers, now, &mut outputs.replicated);
        }
        self.publish(&raft_status);
        self.read_index.take_ready(self.applied.index, &mut outputs.reads);
        Ok(has_synced || self.driver.owes_commit())
    }

    /// Records that a sync of the log has ended, and completes the traces that waited for it.
    fn record_sync(&mut self, took_us: u64, outputs: &mut Outputs) {
        self.status.set_sync(took_us);
        let synced = (self.config.clock)();
        self.written.record_sync(self.driver.durable(), synced);
        for (trace, times) in self.unsynced_traces.drain(..) {
            outputs.traced.push((trace, WriteTimes { synced, ..times }));
        }
        outputs.synced = true;
    }

    /// Updates and publishes since when the log has been syncing without any sign of progress.
    fn update_syncing_since(&mut self, has_synced: bool) {
        let stages = self.driver.rollover_stages();
        let has_rolled = stages != self.rollover_stages;
        self.rollover_stages = stages;
        if !self.driver.is_syncing() {
            self.syncing_since = None;
        } else if has_synced || has_rolled || self.syncing_since.is_none() {
            self.syncing_since = Some(self.now_ms);
        }
        self.status.set_syncing(self.syncing_since);
    }

    /// Whether this member leads, and has applied the entries of earlier terms.
    pub(super) fn leads(&self) -> bool {
        self.leads_in().is_some()
    }

    /// The term for which [`Self::leads`] holds.
    pub(super) fn leads_in(&self) -> Option<u64> {
        self.leadership.as_ref()?.caught_up_in
    }

    /// Whether the cluster has no other member.
    pub fn is_alone(&self) -> bool {
        self.driver.is_alone()
    }

    /// The progress of the log's replay. `total` is the index that must be applied before anything
    /// is served.
    pub fn replay_progress(&self) -> ReplayProgress {
        let commit = self.driver.raft_status().commit;
        ReplayProgress { done: self.applied.index, total: self.replay_until.max(commit) }
    }

    /// Whether the replay of the log has ended. A sole voter has then applied every write that was
    /// acknowledged before its start; another member has applied all that it knew to be committed.
    pub fn is_recovered(&self) -> bool {
        self.is_recovered
    }

    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// Requests a read index for the waiting reads: from raft on the leader, else from the leader.
    fn request_read_index(&mut self, raft_status: &RaftStatus, outputs: &mut Outputs) {
        let is_leader = raft_status.role == Role::Leader;
        if !is_leader {
            self.read_index.forget_members();
        }
        // The raft library drops a ReadIndex request that comes before the first commit of the
        // term.
        if raft_status.leader == 0 || (is_leader && !raft_status.leads_with_commit) {
            return;
        }
        let Some(request) = self.read_index.next(raft_status.term, self.now_ms) else { return };
        if is_leader {
            self.driver.read_index(request);
        } else {
            outputs.packet_to(raft_status.leader).question = request;
        }
    }
}

fn new_read_index_queue(config: &ReplicaConfig) -> ReadIndexQueue {
    // The boot id is random, so the request numbers differ at each start. Halving it leaves room to
    // count upwards without an overflow.
    let number_base = config.boot >> 1;
    let retry_after_ms = config.election_timeout_ms / 2;
    ReadIndexQueue::new(number_base, retry_after_ms)
}

/// The state that only a leader has. It is created at its first use after an election, and dropped
/// at the end of the first iteration in which this member does not lead.
///
/// Raft's role changes with any input, so within an iteration this state may belong to a term that
/// has ended. Check `RaftStatus` where that matters.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The term of this leadership, once an entry of that term is committed and all committed
    /// entries are applied. Until then the leader appends no proposals and renews no leases.
    pub(super) caught_up_in: Option<u64>,
    pub(super) forwarded: ForwardedProposals,
    pub(super) consistency: ConsistencyCheck,
    pub(super) slow_leader: SlowLeader,
    /// `None` until the leader has first determined the spare members.
    pub(super) survey: Option<Survey>,
}

#[cfg(test)]
#[path = "replica_tests.rs"]
mod tests;
