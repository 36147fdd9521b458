//! [`Replica`], which combines one member's raft node and state machine: its fields, how it is
//! opened, and how it receives inputs and the time.
//!
//! The consensus thread calls [`Replica::set_now`], passes each input to [`Replica::step`], and
//! then runs an *iteration* (`iteration.rs`). Packets are handled at once, whereas proposals and
//! reads wait for the iteration. The other files of this folder contain the other methods of the
//! replica, so the fields are visible to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use metastore_domain::Fault;
use metastore_domain::alarm::Alarms;
use metastore_domain::cluster::membership::Membership;
use metastore_messages::peer::Progress;

use super::job::Applier;
use super::stored_log;
use crate::raft::{Driver, DriverConfig, LogStore, Stored, TraceContext};
use crate::replica::cluster::behind::Behind;
use crate::replica::cluster::checksums::OwnSums;
use crate::replica::cluster::consistency_check::ConsistencyCheck;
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
use crate::replica::lease::right::RenewalRight;
use crate::replica::outputs::Outputs;
use crate::replica::space::alarms::AlarmLog;
use crate::replica::status::delays::Delays;
use crate::replica::status::{MemberStatus, Operation, ReplayProgress};
use crate::replica::timing::stages::{IterationTimes, ReplicationTimes, WriteTimes};
use crate::replica::timing::steady_time::SteadyTime;
use crate::replica::write::backlog::Backlog;
use crate::replica::write::forwarded_proposals::ForwardedProposals;
use crate::replica::write::prefetch::NextGroup;
use crate::replica::write::proposals::OwnProposals;
use crate::replica::write::proposer::InternalCounters;
use crate::store::{Applied, Store};

/// One member's state machine and its consensus.
#[derive(Debug)]
pub struct Replica {
    pub(super) config: ReplicaConfig,
    pub(super) status: Arc<MemberStatus>,

    // The clocks.
    /// The monotonic time, as last given to [`Self::set_now`]. Timeouts are measured with it.
    pub(super) now_ms: i64,
    /// The store's own clock, which passes only while the store runs. It determines the age of
    /// revisions.
    pub(super) steady_time: SteadyTime,
    /// The wall-clock time that is recorded in new entries. Only backups need it, so it is `None`
    /// unless the log is being backed up.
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
    /// The log switches to a new file in several stages, and counts the completed ones. This is the
    /// count at the end of the last iteration.
    pub(super) seen_rollover_stages: u64,
    /// The newest entry that the previous iteration knew to be committed.
    pub(super) last_commit: u64,
    /// When the commit index last advanced. It is the current time while this member does not lead,
    /// or has no uncommitted entries. `None` before the first iteration.
    pub(super) commit_moved_at: Option<i64>,

    // The state machine.
    /// Runs committed entries on the state machine. It is `None` while an apply job owns it, so
    /// `applied`, `revision`, `membership` and `alarms` copy its state at the end of the last job.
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
    /// Logs each alarm that is raised or cleared.
    pub(super) alarm_log: AlarmLog,

    // Proposals and reads.
    /// The proposals of this member that have no outcome yet.
    pub(super) own_proposals: OwnProposals,
    /// Whether the last iteration appended no proposals because the log was not ready for another
    /// sync.
    pub(super) is_paced: bool,
    /// The term and the leader to which proposals were forwarded last. When the pair changes, all
    /// unapplied proposals of the current term are sent again.
    pub(super) forwards_to: Option<(u64, u64)>,
    /// The estimate of the leader's clock, from the newest message that contained a reading.
    pub(super) leader_clock: Option<LeaderClock>,
    /// Numbers the *internal* proposals, which the replica makes without a client.
    pub(super) internal_counters: InternalCounters,
    /// When the replica last checked whether an internal proposal is due, such as a lease expiry.
    pub(super) periodic_check_at: i64,
    /// The linearizable reads that wait for a read index, or for that index to be applied.
    pub(super) read_index: ReadIndexQueue,

    // The other members.
    /// The end of the log at the last change of members. A removed member has no later entry.
    pub(super) last_index_at_member_change: u64,
    /// This member's checksums for the consistency check.
    pub(super) own_sums: OwnSums,
    /// Finds the members that delay the cluster, for the reports of slow calls.
    pub(super) delays: Delays,
    /// The leader's reports that this member needs entries which the leader has already truncated.
    pub(super) behind_reports: Behind,
    /// Searches the unapplied entries for one that may have ended a *vacancy*, which is a voter
    /// that was added but has not started.
    pub(super) vacancy_scan: Scan,
    /// Decides which members the cluster can do without if their disks are full.
    pub(super) spares: Spares,
    /// Tracks which voters could take over the leadership from this member.
    pub(super) successors: Successors,
    /// The members whose different history was already reported in a log message.
    pub(super) other_histories: BTreeSet<u64>,

    /// Present on the leader, from its first use after the election.
    pub(super) leadership: Option<Leadership>,

    // Work that a leader begins, and that outlasts its leadership.
    /// Decides which expired leases to revoke. A proposed revocation may still be committed under
    /// the next leader.
    pub(super) expiry: Expiry,
    /// Whether to look for expired leases as soon as no apply job owns the state machine.
    pub(super) is_expiry_due: bool,
    /// When the replica last looked for leases that need a checkpoint.
    pub(super) lease_checkpoints_polled_at: i64,
    /// The followers' progress, to be sent with the next raft messages.
    pub(super) unsent_progress: Vec<Progress>,
    /// Measures how long followers take to sync traced entries. Each measurement ends with an
    /// acknowledgement or with a timeout.
    pub(super) replications: ReplicationTimes,

    // The stages of writes.
    /// When recent entries were appended, synced and committed.
    pub(super) entry_times: IterationTimes,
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
        let applied = recovered.applied;
        let driver_config =
            DriverConfig { member: config.member, election_ticks: config.election_ticks };
        let stored = Stored {
            applied: applied.index,
            configuration: &recovered.configuration,
            lineage: &recovered.lineage,
        };
        let driver = Driver::open(driver_config, log, stored)?;
        let applier = Applier::open(&config, store, recovered.machine, applied, &status, &leases)?;
        let replica = Self::from_parts(config, driver, applier, applied, status, leases);
        replica.publish(&replica.driver.raft_status());
        replica.set_time();
        Ok(replica)
    }

    /// Creates the replica from the opened log and state machine.
    fn from_parts(
        config: ReplicaConfig,
        driver: Driver,
        applier: Applier,
        applied: Applied,
        status: Arc<MemberStatus>,
        leases: Arc<LeaseKeeper>,
    ) -> Self {
        let machine = &applier.machine;
        let newest_mark = machine.marks.points().last().map(|(at, _)| *at);
        // The consensus loop runs several times per election timeout, so a longer gap is a pause.
        let steady_time = SteadyTime::open(newest_mark, config.unix_ms, config.election_timeout_ms);
        let replay_until = driver.committed_at_open();
        let expiry = Expiry::new(Arc::clone(&status), Arc::clone(&leases));
        let revision = machine.revision;
        let membership = machine.membership.clone();
        let alarms = machine.alarms.clone();
        let store = applier.store.clone();
        Self {
            config,
            status,
            now_ms: 0,
            steady_time,
            time_of_day: None,
            driver,
            replay_until,
            is_recovered: false,
            keep_from: None,
            flushed: None,
            syncing_since: None,
            seen_rollover_stages: 0,
            last_commit: 0,
            commit_moved_at: None,
            applier: Some(Box::new(applier)),
            applied,
            revision,
            membership,
            alarms,
            applied_at_open: applied.index,
            backlog: Backlog::default(),
            next_group: None,
            store,
            leases,
            alarm_log: AlarmLog::default(),
            own_proposals: OwnProposals::default(),
            is_paced: false,
            forwards_to: None,
            leader_clock: None,
            internal_counters: InternalCounters::default(),
            periodic_check_at: 0,
            read_index: new_read_index_queue(&config),
            last_index_at_member_change: 0,
            own_sums: OwnSums::default(),
            delays: Delays::new(config.member, config.heartbeat_ms()),
            behind_reports: Behind::new(config.election_timeout_ms),
            vacancy_scan: Scan::default(),
            spares: Spares::new(config.election_timeout_ms),
            successors: Successors::new(config.election_timeout_ms),
            other_histories: BTreeSet::new(),
            leadership: None,
            expiry,
            is_expiry_due: false,
            lease_checkpoints_polled_at: 0,
            unsent_progress: Vec::new(),
            replications: ReplicationTimes::default(),
            entry_times: IterationTimes::default(),
            unsynced_traces: Vec::new(),
        }
    }

    /// Handles one input from another thread. Proposals and reads are only queued.
    pub fn step(&mut self, input: Input, outputs: &mut Outputs) -> Result<(), Fault> {
        match input {
            Input::Propose(proposal, call) => self.add_proposal(proposal, call),
            Input::Withdraw { counter } => self.own_proposals.withdraw(counter),
            Input::Read { round } => self.read_index.add(Requester::Read(round)),
            Input::Durable { index } => {
                self.flushed = Some(index);
                self.truncate_log()?;
            }
            Input::ReadLog(read) => {
                self.status.set_consensus_call(Operation::StoreRead);
                let applied = self.applied.index;
                let batch =
                    stored_log::read(&mut self.driver, read.from_index, applied, self.revision);
                (read.respond)(batch);
                self.status.clear_consensus_call();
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

    /// Sets the monotonic clock. Call it before each batch of calls to [`Self::step`].
    pub fn set_now(&mut self, monotonic_ms: i64) {
        self.now_ms = monotonic_ms;
        self.leases.set_now(monotonic_ms);
        // A change must never look older than it is. So the steady time stops while this member
        // leads, has uncommitted entries, and has committed nothing for an election timeout.
        let timeout_ms = self.config.election_timeout_ms;
        let is_stuck = self.commit_moved_at.is_some_and(|at| monotonic_ms - at > timeout_ms);
        self.steady_time.advance(monotonic_ms, is_stuck);
        self.set_time();
    }

    /// Sets the wall-clock time for new entries. Call it after [`Self::set_now`].
    pub fn set_time_of_day(&mut self, unix_ms: i64) {
        self.time_of_day = self.status.stored_log.time_of_day(unix_ms, self.now_ms);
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
}

fn new_read_index_queue(config: &ReplicaConfig) -> ReadIndexQueue {
    // The boot id is random, so the request numbers differ at each start. The shift leaves room to
    // count upwards without reaching the numbers of `RenewalRight`.
    let number_base = config.boot >> 2;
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
    pub(super) renewal_right: RenewalRight,
    /// `None` until the leader has first determined the spare members.
    pub(super) survey: Option<Survey>,
}

#[cfg(test)]
#[path = "replica_tests.rs"]
mod tests;
