//! One start of the member, from opening to the crash, with the parts that `server/` adds in
//! production.

use std::collections::VecDeque;
use std::sync::Arc;

use metastore_core::raft::LogEntry;
use metastore_core::raft::log::memory::MemoryLog;
use metastore_core::replica::read::watch_hub::WatchHub;
use metastore_core::replica::{
    EventBatch, FIRST_BASE, Inbox, Job, LeaseKeeper, MemberStatus, Outputs, Pass, Prefetch, Reader,
    Replica, ReplicaConfig, Role, WriteSizes, bootstrap,
};
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::{Applied, Durable, Store, Thoroughness};
use metastore_domain::Fault;
use metastore_domain::cluster::member::Member as ClusterMember;
use parking_lot::Mutex;

use crate::disk::{FragileEngine, FragileLog, Latency, Ledger, Power};
use crate::meter::Meter;
use crate::probe::Probe;
use crate::rng::Rng;
use crate::run::Plan;

pub(crate) const MEMBER: u64 = 1;
/// So small that some revisions are read in slices.
const PASS: Pass = Pass { events: 10, bytes: 2000, bytes_max: 2000, revision_bytes: 3000 };

/// So small that a few entries fill a backlog.
const SMALL_BACKLOG_BYTES: usize = 300;

/// A check of rights must see the entries before it in its own group. So in a run with users, every
/// second start has groups of many entries.
pub(crate) fn group_factor(has_users: bool, boot: u64) -> usize {
    if has_users && boot.is_multiple_of(2) { 100 } else { 1 }
}

/// What survives a crash, and the power that may fail.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) log: MemoryLog,
    pub(crate) engine: Arc<MemoryEngine>,
    pub(crate) ledger: Ledger,
    pub(crate) appended: Arc<Mutex<Vec<LogEntry>>>,
    pub(crate) power: Arc<Power>,
    pub(crate) latency: Arc<Mutex<Latency>>,
    pub(crate) plan: Plan,
}

impl Machine {
    /// The disks of a first member.
    pub(crate) fn new(members: &[ClusterMember], plan: Plan) -> Self {
        let engine = Arc::new(MemoryEngine::default());
        bootstrap(&Store::new(Arc::clone(&engine) as _), members.to_vec()).unwrap();
        let log = MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term);
        if plan == Plan::SkipLogSyncs {
            log.skip_syncs();
        }
        Self { log, engine, plan, ..Self::default() }
    }
}

pub(crate) struct Member {
    pub(crate) boot: u64,
    pub(crate) replica: Replica,
    pub(crate) status: Arc<MemberStatus>,
    pub(crate) leases: Arc<LeaseKeeper>,
    pub(crate) inbox: Inbox,
    pub(crate) reader: Reader,
    pub(crate) probe: Arc<Probe>,
    pub(crate) hub: WatchHub,
    /// Events on their way to the hub's thread.
    pub(crate) published: VecDeque<Arc<EventBatch>>,
    /// The newest compaction that was announced, or the one at the start.
    pub(crate) announced: i64,
    /// Proposals and reads so far.
    pub(crate) number: u64,
    /// What the thread `apply` has, and whether it has run.
    job: Option<(Job, bool)>,
    /// What the thread `prefetch` has not read yet.
    prefetches: Vec<Prefetch>,
    /// Decides when these threads run. `None`: all entries are applied at once.
    delays: Option<Rng>,
    store: Store,
    meter: Arc<Meter>,
    /// In a run that charges time: when the job ends, and until when the consensus thread waits.
    job_ends_at: i64,
    pub(crate) blocked_until: i64,
}

impl Member {
    pub(crate) fn config(
        member: u64,
        boot: u64,
        snapshot_catchup_entries: u64,
        sizes: WriteSizes,
        unix_ms: i64,
    ) -> ReplicaConfig {
        ReplicaConfig {
            member,
            boot,
            election_ticks: 10,
            election_timeout_ms: 1000,
            unix_ms,
            lease_checkpoint_ms: 3000,
            snapshot_catchup_entries,
            log_bytes_max: u64::MAX,
            backlog_bytes_max: 16 << 20,
            compared_entries: 8,
            clock: || 0,
            sizes,
        }
    }

    pub(crate) fn open(machine: &Machine, mut config: ReplicaConfig) -> Result<Self, Fault> {
        let status = Arc::new(MemberStatus::new());
        let mut leases = LeaseKeeper::default();
        leases.keeps_deadlines = machine.plan == Plan::KeepDeadlines;
        let leases = Arc::new(leases);
        let probe = Arc::new(Probe::default());
        let meter = Arc::new(Meter::new(Arc::clone(&machine.engine)));
        let store = Store::new(Arc::new(FragileEngine {
            engine: Arc::clone(&machine.engine),
            power: Arc::clone(&machine.power),
            probe: Arc::clone(&probe),
            meter: Arc::clone(&meter),
            plan: machine.plan,
        }));
        let reader = Reader::new(store.clone(), Arc::clone(&status));
        probe.attach(reader.clone());
        // A planted bug has a script that counts on prompt syncs and jobs.
        let is_honest =
            matches!(machine.plan, Plan::Honest | Plan::Traced | Plan::Grow | Plan::Operate);
        if machine.plan == Plan::SlowDisks {
            // A checkpoint would make a renewal wait for the disks.
            config.lease_checkpoint_ms = 300_000;
        }
        let may_overlap = is_honest || machine.plan == Plan::SlowDisks;
        machine.log.set_slow(may_overlap && config.boot.is_multiple_of(3));
        if machine.plan.is_loaded() {
            config.backlog_bytes_max = SMALL_BACKLOG_BYTES;
        } else if is_honest && config.boot % 7 < 2 {
            // Any entry fills it, with a trace context or without.
            config.backlog_bytes_max = 1;
        }
        let log = FragileLog {
            log: machine.log.clone(),
            power: Arc::clone(&machine.power),
            ledger: Arc::clone(&machine.ledger),
            appended: Arc::clone(&machine.appended),
            plan: machine.plan,
            latency: Arc::clone(&machine.latency),
            sync_ends_ms: VecDeque::new(),
            term: 0,
            is_announced_early: false,
        };
        let its_status = Arc::clone(&status);
        let its_leases = Arc::clone(&leases);
        let replica = Replica::open(config, store.clone(), Box::new(log), its_status, its_leases)?;
        Ok(Self {
            boot: config.boot,
            announced: status.compacted(),
            job: None,
            prefetches: Vec::new(),
            delays: (is_honest && config.boot % 5 < 3).then(|| Rng::new(config.boot)),
            replica,
            hub: WatchHub::new(Arc::clone(&status), PASS),
            status,
            leases,
            inbox: Inbox::default(),
            reader,
            probe,
            published: VecDeque::new(),
            number: 0,
            store,
            meter,
            job_ends_at: 0,
            blocked_until: 0,
        })
    }

    /// Applies committed entries. A job may run and come back in any later call, so that ticks,
    /// packets, appends, syncs and crashes come in between. Returns whether a job has ended.
    pub(crate) fn apply(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        let Some(delays) = &mut self.delays else { return self.replica.apply_committed(outputs) };
        while delays.percent(80) {
            if let Some(prefetch) = self.replica.next_prefetch(2)? {
                self.prefetches.push(prefetch);
            }
            self.prefetches.extract_if(.., |_| delays.percent(50)).for_each(Prefetch::run);
            self.job = match self.job.take() {
                None => match self.replica.next_job()? {
                    None => break,
                    Some(job) => Some((job, false)),
                },
                Some((mut job, false)) => {
                    job.run()?;
                    Some((job, true))
                }
                Some((job, true)) => return self.replica.finish_job(job, outputs).map(|()| true),
            };
        }
        Ok(false)
    }

    /// Applies committed entries, in jobs that take `time_of(rows)` ms for the rows that they read
    /// and write. Returns whether a job has ended.
    pub(crate) fn apply_in_time(
        &mut self,
        (plan, now_ms): (Plan, i64),
        time_of: impl FnOnce(i64) -> i64,
        outputs: &mut Outputs,
    ) -> Result<bool, Fault> {
        let mut blocks = plan == Plan::BlockWhenFull
            && self.replica.is_backlog_full()
            && self.status.role() != Role::Leader;
        if let Some(mut job) = self.replica.next_job()? {
            blocks |= match plan {
                Plan::CountEntries => job.undecided_count() < 128,
                _ => self.replica.may_run_inline(&job),
            };
            self.meter.take();
            job.run()?;
            self.job_ends_at = now_ms + time_of(self.meter.take());
            self.job = Some((job, true));
        }
        if blocks {
            self.blocked_until = self.job_ends_at;
        }
        let ended = self.job.take_if(|_| self.job_ends_at <= now_ms);
        ended.map_or(Ok(false), |(job, _)| self.replica.finish_job(job, outputs).map(|()| true))
    }

    /// Whether the store has changes that the replica has not published.
    pub(crate) fn is_ahead(&self) -> bool {
        self.job.as_ref().is_some_and(|(_, has_run)| *has_run)
    }

    /// Whether committed entries are not applied, or their outcomes not published.
    pub(crate) fn is_applying(&self) -> bool {
        self.replica.machine().is_none() || self.replica.has_backlog()
    }

    /// The state machine, wherever it is.
    pub(crate) fn machine(&self) -> &metastore_domain::Machine {
        self.job.as_ref().map_or_else(|| self.replica.machine().unwrap(), |(job, _)| job.state().0)
    }

    /// The newest entry whose changes are in the store.
    pub(crate) fn position(&self) -> Applied {
        self.job.as_ref().map_or(self.replica.applied(), |(job, _)| job.state().1)
    }

    /// What a flush would make durable.
    pub(crate) fn applied(&self) -> Durable {
        let compacted = self.machine().compacted;
        Durable { applied: self.position().index, compacted }
    }

    pub(crate) fn flush(&self) -> Result<(), Fault> {
        self.store.engine().flush()
    }

    pub(crate) fn durable(&self) -> Result<Durable, Fault> {
        self.store.durable()
    }

    /// Deletes what a compaction made unreadable. The record of the compaction must be durable.
    pub(crate) fn reclaim(&self, compacted: i64, how: Thoroughness) -> Result<(), Fault> {
        // This thread also runs the watchers, so it cannot wait for their holds.
        self.store.reclaim_with_timeout(std::time::Duration::ZERO, compacted, how)
    }
}

impl Drop for Member {
    /// The probe holds the store, and the store the probe: this ends the circle.
    fn drop(&mut self) {
        self.probe.detach();
    }
}
