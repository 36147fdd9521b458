//! Applies committed entries, one [`Job`] at a time: a job decides a group and writes its changes
//! together, and only then the replica publishes events and outcomes.
//!
//! While a job is out, the replica knows the state from before it: `applied`, `revision`,
//! `membership` and `alarms`. That is as if its entries were not applied yet.

use std::sync::Arc;

use super::job::{Applier, Job};
use super::replica::Replica;
use crate::domain::auth::Row;
use crate::domain::{Fault, Machine, Mutation};
use crate::raft::{Members, ProposalId};
use crate::replica::config::ReplicaConfig;
use crate::replica::outputs::{EventBatch, Outcome, Outputs, ProposalOutcome, Unavailable};
use crate::replica::status::Operation;
use crate::replica::timing::write_times::WriteTimes;
use crate::replica::write::groups::{Decided, Decisions, GROUP_MAX};
use crate::replica::write::prefetch::{NextGroup, Prefetch};

/// With this many bytes of committed entries waiting, a leader appends no proposals.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

impl Replica {
    /// The second part of an iteration: applies all committed entries on this thread, and returns
    /// whether there were any.
    pub fn apply_committed(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        self.apply_while(|_| true, outputs)
    }

    /// Applies on this thread until [`Self::must_apply_first`] ends. No job may be out.
    pub fn reduce_backlog(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        self.apply_while(Self::must_apply_first, outputs)
    }

    fn apply_while(
        &mut self,
        goes_on: fn(&Self) -> bool,
        outputs: &mut Outputs,
    ) -> Result<bool, Fault> {
        let mut has_applied = false;
        while goes_on(self)
            && let Some(mut job) = self.next_job()?
        {
            job.run()?;
            self.finish_job(job, outputs)?;
            has_applied = true;
        }
        Ok(has_applied)
    }

    /// The read of the rows for the next job, if its group has at least `entries_min` entries. The
    /// caller runs it on another thread than the jobs.
    pub fn next_prefetch(&mut self, entries_min: usize) -> Result<Option<Prefetch>, Fault> {
        if self.next_group.is_some() || self.backlog.len() < entries_min {
            return Ok(None);
        }
        let group = self.next_group.insert(NextGroup::of(&mut self.backlog)?);
        Ok((group.entries >= entries_min).then(|| group.prefetch(&self.store)))
    }

    /// The next group of committed entries. `None`: there is none, or a job is out. The caller runs
    /// the job on any thread, and then gives it to [`Self::finish_job`].
    pub fn next_job(&mut self) -> Result<Option<Job>, Fault> {
        let Some(mut applier) = self.applier.take_if(|_| !self.backlog.is_empty()) else {
            return Ok(None);
        };
        let prefetched = self.next_group.take();
        let most = prefetched.as_ref().map_or(GROUP_MAX, |group| group.entries);
        let group = self.backlog.next_group(most)?;
        let last = group.last().map_or(self.applied, |entry| entry.position).index;
        applier.writer.records_revisions = self.time_of_day.is_some();
        Ok(Some(Job {
            applier,
            left: group.into_iter(),
            prefetched,
            decisions: Decisions::default(),
            begins_term: self.driver.changed_lineage(self.applied.index, last).is_some(),
            changes_members: false,
            now_ms: self.now_ms,
        }))
    }

    /// Takes a job that has run, and publishes its events and outcomes.
    pub fn finish_job(&mut self, job: Job, outputs: &mut Outputs) -> Result<(), Fault> {
        let is_written = job.is_written();
        let Job { mut applier, left, decisions, changes_members, .. } = job;
        if !is_written {
            self.write_with_log(&mut applier, changes_members)?;
        }
        if left.len() > 0 {
            // Another group is the next one now.
            self.next_group = None;
        }
        self.backlog.put_back(left);
        self.own_sums.take_from(&mut applier.writer.checksums);
        (self.applied, self.revision) = (applier.applied, applier.machine.revision);
        self.alarms.clone_from(&applier.machine.alarms);
        self.applier = Some(applier);
        outputs.wrote = true;
        self.publish_group(decisions, outputs);
        self.truncate_log()?;
        self.revoke_expired()
    }

    /// The state machine. `None` while a job has it.
    pub fn machine(&self) -> Option<&Machine> {
        self.applier.as_ref().map(|applier| &applier.machine)
    }

    /// Whether committed entries wait for a job.
    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    pub(super) fn is_backlog_full(&self) -> bool {
        self.backlog.bytes() >= BACKLOG_BYTES_MAX
    }

    /// Whether the caller must apply more before it steps the replica again. So a follower that
    /// applies more slowly than its leader falls behind with its log, not with its memory. A leader
    /// need not: it has stopped appending.
    pub fn must_apply_first(&self) -> bool {
        self.backlog.bytes() >= 2 * BACKLOG_BYTES_MAX && !self.leads()
    }

    /// Writes a group in which a term begins, or the members change.
    fn write_with_log(
        &mut self,
        applier: &mut Applier,
        changes_members: bool,
    ) -> Result<(), Fault> {
        let index = applier.applied.index;
        if let Some(lineage) = self.driver.changed_lineage(self.applied.index, index) {
            applier.writer.set_lineage(&lineage);
        }
        if !changes_members {
            return applier.write(self.now_ms);
        }
        self.membership.clone_from(&applier.machine.membership);
        let (voters, learners) = self.membership.roles();
        let members = Members { voters, learners };
        self.last_shared = self.driver.last_index();
        self.status.enter(Operation::LogSync);
        self.driver.sync_commit(index)?;
        self.status.leave();
        applier.writer.set_configuration(&members);
        applier.write(self.now_ms)?;
        // Must follow the write: after a crash the raft library starts with the stored members.
        self.driver.follow_members(&members)
    }

    /// Publishes the events and the outcomes of a group that is written.
    fn publish_group(&mut self, decisions: Decisions, outputs: &mut Outputs) {
        let Decisions { entries, events, is_spilled, mutations } = decisions;
        let ReplicaConfig { member, boot, .. } = self.config;
        let is_own = |id: &ProposalId| id.member == member && id.boot == boot;
        let own = entries.iter().map(|entry| entry.id).filter(is_own);
        self.status.space.release(own.map(|id| id.counter));
        let times =
            WriteTimes { applied: (self.config.clock)(), ..self.written.of(self.applied.index) };
        for mutation in &mutations {
            self.follow_mutation(mutation, outputs);
        }
        for Decided { id, trace, result, revision } in entries {
            // A replay applies old entries again. Their traces have ended.
            let trace = trace.filter(|_| self.is_recovered());
            if let Some(trace) = trace {
                // The other members may commit an entry before this member has synced it.
                let is_synced = times.synced > 0;
                let traced =
                    if is_synced { &mut outputs.traced } else { &mut self.unsynced_traces };
                traced.push((trace, times));
                if self.leads() && !self.is_alone() {
                    self.replications.watch(self.applied.index, trace, times.appended);
                }
            }
            if is_own(&id) {
                self.expiry.proposal_ended(id.counter);
                self.own.applied(id.counter);
                let outcome = Outcome::Decided { result, revision, times };
                outputs.outcomes.push(ProposalOutcome { counter: id.counter, outcome });
            }
        }
        // Must run after the loop above: own proposals of earlier terms that remain now are lost.
        let since_ms = self.now_ms - self.timeout_ms();
        for counter in self.own.term_began(self.applied.term, since_ms) {
            self.give_up(counter, Unavailable::LeaderFailed, outputs);
        }
        if is_spilled || !events.is_empty() {
            let changes = Arc::new(EventBatch { events, revision: self.revision, is_spilled });
            self.next_group = self.next_group.take().and_then(|group| group.after(&changes));
            outputs.events.push(changes);
        }
    }

    /// Passes a written mutation on to lease expiry, to the outputs or to the steady time.
    fn follow_mutation(&mut self, mutation: &Mutation, outputs: &mut Outputs) {
        match mutation {
            Mutation::RemoveLease { id } => self.expiry.lease_ended(*id),
            Mutation::Compacted { revision } => outputs.compacted = Some(*revision),
            Mutation::Mark { unix_ms, .. } => {
                self.time.set_to_mark(*unix_ms);
                self.set_time();
            }
            Mutation::Auth(row) => outputs.changed_rights |= matches!(**row, Row::Switch(_)),
            Mutation::SetLive { .. }
            | Mutation::SetValue { .. }
            | Mutation::RemoveLive { .. }
            | Mutation::RemoveLiveRange { .. }
            | Mutation::LogEvent(_)
            | Mutation::LogBirth { .. }
            | Mutation::Attach { .. }
            | Mutation::Detach { .. }
            | Mutation::DetachUntil { .. }
            | Mutation::SetLease { .. }
            | Mutation::SetLeaseLeft { .. }
            | Mutation::SetAlarms(_)
            | Mutation::SetMember(_)
            | Mutation::RemoveMember { .. }
            | Mutation::Unmark { .. } => {}
        }
    }
}
