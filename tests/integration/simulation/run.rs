//! Runs seeds, each by itself, on as many threads as there are cores.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;

use crate::checkers::history::Tally;
use crate::cluster::changes::Changes;
use crate::cluster::world::Cluster;
use crate::finding::{Finding, Verdict};
use crate::standby::Pair;
use crate::world::{Crashes, World};

/// Random steps in one run, before [`World::finish`].
const STEPS: usize = 300;
const STEPS_OF_CLUSTER: usize = 1000;

/// What the disks and the clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Plan {
    #[default]
    Honest,
    /// The same, and all commands have a trace context.
    Traced,
    /// Nothing is wrong in a cluster that begins with one member. Others join, and the first one
    /// restarts with the list in which it was alone.
    Grow,
    /// Nothing is wrong in a cluster that begins with one member, and whose operator is busy:
    /// voters are added and removed, down to one, removed members are deleted, and the power fails
    /// right after a change.
    Operate,
    /// A planted bug of such a cluster: a member gives the id of an announced voter away by its
    /// list of members alone, also while it replays its log.
    TrustOldLists,
    /// A planted bug of such a cluster: the commit index reaches the disk only with the next entry.
    ForgetLastCommit,
    /// Nothing is wrong in a cluster whose volumes all go back to old copies.
    RestoreCopies,
    /// A planted bug of such a cluster: members do not prove their history.
    HideLineages,
    /// A planted bug of a cluster: a snapshot is installed unread.
    SkipVerification,
    /// A planted bug of a cluster: a follower with a full disk raises the alarm for all.
    SpareNoMember,
    /// A planted bug: the log says that it synced, and did not.
    SkipLogSyncs,
    /// A planted bug: the log is truncated, and history deleted, before the store is flushed.
    SkipFlushes,
    /// A planted bug: a watch is not told of events that were dropped.
    LoseEvents,
    /// A planted bug of a cluster: a member forgets in a crash for whom it has voted.
    ForgetVotes,
    /// The same when it installs the leader's snapshot.
    ForgetVoteWithFiles,
    /// A planted bug of a cluster: a new term counts as durable before it is synced.
    AnnounceTermsEarly,
    /// A planted bug of a cluster: the log forgets what is committed, so a restarted member may
    /// campaign before it has applied a change of the members.
    ForgetCommits,
    /// A planted bug of a cluster: after a restart, consensus does not know a change of the members
    /// that is applied.
    ForgetMembers,
    /// A planted bug of a cluster: entries count as applied before the changes of the members in
    /// them have taken effect. It does harm only in a cluster that began with one member, as in
    /// [`Self::Grow`]: in between, a member can do no more than begin a campaign. One that is alone
    /// in its old list wins at once. Any other one needs votes, which come later and are counted
    /// with the new list.
    CountAppliedEarly,
    /// A planted bug of a cluster: a member that has lost its disks keeps its id.
    KeepWipedIds,
    /// A planted bug of a cluster: a leader answers reads without having heard of a quorum.
    ReadWithoutQuorum,
    /// A planted bug of a cluster: the response to an earlier ReadIndex request counts for a new
    /// one.
    RepeatReadIndex,
    /// A planted bug of a cluster: a proposal is sent to the leader twice, as two proposals.
    RepeatProposals,
    /// A planted bug of a cluster: a new leader does not know of renewals, and keeps the deadlines
    /// of leases.
    KeepDeadlines,
    /// A planted bug of a cluster: one member loses rows.
    LoseRows,
    /// A planted bug of a cluster: a proposal outlives its call.
    KeepEndedProposals,
    /// A planted bug of a cluster: the leader appends a proposal however late it arrives.
    IgnoreExpiry,
    /// Nothing is wrong in a cluster whose clients send heavy requests. Jobs take time.
    Load,
    /// A planted bug of such a cluster: a job with few entries runs on the consensus thread.
    CountEntries,
    /// A planted bug of such a cluster: a follower with a full backlog waits for its job.
    BlockWhenFull,
    /// Nothing is wrong in a cluster whose syncs take up to 2 s.
    SlowDisks,
    /// Nothing is wrong in a cluster whose leader renews a lease through pauses, cuts and aborted
    /// transfers.
    Renewals,
    /// A planted bug of such a cluster: a member renews leases for as long as it thinks it leads.
    RenewWhileLeading,
    /// A planted bug: a flush leaves out the newest rows of one column.
    TearFlushes,
    /// A planted bug: other values are deleted with those of compacted versions.
    SweepTooMuch,
}

impl Plan {
    /// Every third seed has users. A planted bug keeps the seeds that find it. A restore of old
    /// copies has none: it may bring back tokens of auth revisions that are yet to come.
    fn has_users(self, seed: u64) -> bool {
        matches!(self, Self::Honest | Self::Traced | Self::Grow | Self::Operate)
            && seed.is_multiple_of(3)
    }

    pub(crate) fn begins_alone(self) -> bool {
        matches!(self, Self::Grow | Self::CountAppliedEarly) || self.operates()
    }

    pub(crate) fn operates(self) -> bool {
        matches!(self, Self::Operate | Self::TrustOldLists | Self::ForgetLastCommit)
    }

    pub(crate) fn is_loaded(self) -> bool {
        matches!(self, Self::Load | Self::CountEntries | Self::BlockWhenFull)
    }

    pub(crate) fn renews(self) -> bool {
        matches!(self, Self::Renewals | Self::RenewWhileLeading)
    }

    pub(crate) fn restores_copies(self) -> bool {
        matches!(self, Self::RestoreCopies | Self::HideLineages)
    }

    /// Some planted bugs show only if members join, and others restart with a list that is two
    /// changes older.
    pub(crate) fn needs_old_lists(self) -> bool {
        self == Self::ForgetCommits || self.begins_alone()
    }
}

/// A run without a finding.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// Hash and number of the lines of the trace.
    pub(crate) digest: (u64, u64),
    /// Commands that were applied with a trace context.
    pub(crate) traced: usize,
    pub(crate) crashes: Crashes,
    /// Of a cluster.
    pub(crate) changes: Changes,
    /// Entries that a cluster has applied.
    pub(crate) applied: usize,
    pub(crate) tally: Tally,
}

/// A run in which a checker found something.
#[derive(Debug)]
pub(crate) struct Failure {
    seed: u64,
    pub(crate) finding: String,
    tail: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, finding, tail } = self;
        writeln!(f, "seed {seed}: {finding}\nthe end of the trace:\n{tail}")?;
        write!(f, "replay with: METASTORE_TESTS_SEED={seed} make test ONLY=simulation")
    }
}

pub(crate) fn run(seed: u64, plan: Plan) -> Result<Report, Failure> {
    let mut world = World::new(seed, plan);
    world.has_users = plan.has_users(seed);
    let verdict = catch_unwind(AssertUnwindSafe(|| play(&mut world)));
    let verdict = verdict.unwrap_or_else(|_| Err(Finding("it panicked".into())));
    match verdict {
        Ok(()) => {
            let World { trace, traced, crashes, history, .. } = world;
            let tally = history.tally;
            Ok(Report { digest: trace.digest(), traced, crashes, tally, ..Report::default() })
        }
        Err(Finding(finding)) => Err(Failure { seed, finding, tail: world.trace.tail() }),
    }
}

fn play(world: &mut World) -> Verdict {
    for _ in 0..STEPS {
        world.step()?;
    }
    world.finish()
}

/// The same with several members.
pub(crate) fn run_cluster(seed: u64, plan: Plan) -> Result<Report, Failure> {
    let mut cluster = Cluster::new(seed, plan);
    cluster.has_users = plan.has_users(seed);
    let play = |cluster: &mut Cluster| {
        if plan.is_loaded() {
            return cluster.bear_load().and_then(|()| cluster.finish());
        }
        if plan == Plan::SlowDisks {
            return cluster.bear_slow_disks().and_then(|()| cluster.finish());
        }
        if plan.renews() {
            return cluster.renew_through_faults().and_then(|()| cluster.finish());
        }
        for step in 0..STEPS_OF_CLUSTER {
            if plan.restores_copies() && step == STEPS_OF_CLUSTER / 2 {
                cluster.restore_old_copies()?;
            }
            cluster.step()?;
        }
        cluster.finish()
    };
    let verdict = catch_unwind(AssertUnwindSafe(|| play(&mut cluster)));
    let verdict = verdict.unwrap_or_else(|_| Err(Finding("it panicked".into())));
    let Cluster { trace, changes, history, .. } = cluster;
    let digest = trace.digest();
    let applied = history.applied as usize;
    match verdict {
        Ok(()) => {
            Ok(Report { digest, changes, applied, tally: history.tally, ..Report::default() })
        }
        Err(Finding(finding)) => Err(Failure { seed, finding, tail: trace.tail() }),
    }
}

/// A standby and its source.
pub(crate) fn run_standby(seed: u64, _plan: Plan) -> Result<Report, Failure> {
    let mut pair = Pair::new(seed);
    let verdict = catch_unwind(AssertUnwindSafe(|| pair.play()));
    match verdict.unwrap_or_else(|_| Err(Finding("it panicked".into()))) {
        Ok(()) => Ok(Report::default()),
        Err(Finding(finding)) => Err(Failure { seed, finding, tail: pair.trace.tail() }),
    }
}

/// Stops at the first failure.
pub(crate) fn run_all(
    seeds: &[u64],
    plan: Plan,
    run: fn(u64, Plan) -> Result<Report, Failure>,
) -> Result<Vec<Report>, Failure> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    let work = || {
        while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            let result = run(*seed, plan);
            if result.is_err() {
                next.store(seeds.len(), Ordering::Relaxed);
            }
            results.lock().push(result);
        }
    };
    let threads = thread::available_parallelism().map_or(2, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    results.into_inner().into_iter().collect()
}
