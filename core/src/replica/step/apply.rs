//! Applies committed entries, one [`Job`] at a time. A job *decides* a group of entries, which
//! means that it runs their commands, and writes their changes together. Only then does the replica
//! publish the events and the outcomes.
//!
//! A job may run on another thread. Until it is finished, the replica's `applied`, `revision`,
//! `membership` and `alarms` keep their values from before the job, as if its entries were not
//! applied yet.

use std::sync::Arc;

use metastore_domain::auth::Row;
use metastore_domain::{Command, Fault, Machine, Mutation};

use super::job::{Applier, Job};
use super::replica::Replica;
use crate::raft::{ProposalId, TraceContext};
use crate::replica::config::ReplicaConfig;
use crate::replica::outputs::{EventBatch, Hold, Outcome, Outputs, ProposalOutcome, Unavailable};
use crate::replica::timing::stages::WriteTimes;
use crate::replica::write::backlog::GROUP_MAX;
use crate::replica::write::groups::{Decisions, EntryOutcome};
use crate::replica::write::prefetch::{NextGroup, Prefetch};

impl Replica {
    /// The second part of an iteration: applies all committed entries on this thread, and returns
    /// whether there were any.
    pub fn apply_committed(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        let mut has_applied = false;
        while let Some(mut job) = self.next_job()? {
            job.run()?;
            self.finish_job(job, outputs)?;
            has_applied = true;
        }
        Ok(has_applied)
    }

    /// Whether the thread that steps the replica may run the job itself. That is allowed only for a
    /// short job in a cluster of one member. Even the shortest job can meet a cold read or a write
    /// stall, which would delay the heartbeats to other members.
    pub fn may_run_inline(&self, job: &Job) -> bool {
        self.is_alone() && !job.is_long()
    }

    /// Forms the next group, and returns a task that reads its rows ahead if the group has at least
    /// `entries_min` entries. The caller runs the task on a thread that does not run jobs.
    pub fn next_prefetch(&mut self, entries_min: usize) -> Result<Option<Prefetch>, Fault> {
        if self.next_group.is_some() || self.backlog.len() < entries_min {
            return Ok(None);
        }
        let group = self.next_group.insert(NextGroup::peek(&mut self.backlog)?);
        Ok((group.entries >= entries_min).then(|| group.prefetch(&self.store)))
    }

    /// Returns a job for the next group of committed entries. Returns `None` if there is no work,
    /// if the group must wait for a sync, or if the previous job is not finished. The caller runs
    /// the job on any thread, and then passes it to [`Self::finish_job`].
    pub fn next_job(&mut self) -> Result<Option<Job>, Fault> {
        let has_work = !self.backlog.is_empty() || self.expiry.requested_counts.is_requested();
        if !has_work {
            return Ok(None);
        }
        let Some(mut applier) = self.applier.take() else { return Ok(None) };
        let prefetched = self.next_group.take();
        let entries_max = prefetched.as_ref().map_or(GROUP_MAX, |group| group.entries);
        let group = self.backlog.next_group(entries_max)?;
        let last = group.last().map_or(self.applied, |entry| entry.position).index;
        debug_assert!(
            last <= self.driver.raft_status().commit,
            "I4: an entry is applied before it is committed"
        );
        debug_assert!(last <= self.driver.durable(), "I4: an entry is applied before it is synced");

        // A change of members waits until the log has durably recorded that it is committed.
        let change = group.iter().rfind(|entry| entry.has_command(Command::concerns_members));
        let may_apply = match change {
            // If the commit index is not durable, this call also requests its sync.
            Some(entry) => self.driver.sync_commit(entry.position.index),
            None => true,
        };
        if !may_apply {
            self.backlog.put_back(group.into_iter());
            self.next_group = prefetched;
            self.applier = Some(applier);
            return Ok(None);
        }

        applier.writer.records_revisions = self.time_of_day.is_some();
        Ok(Some(Job {
            applier,
            left: group.into_iter(),
            prefetched,
            decisions: Decisions::default(),
            lineage: self.driver.changed_lineage(self.applied.index, last),
            members: None,
            counts: std::mem::take(&mut self.expiry.requested_counts),
            now_ms: self.now_ms,
        }))
    }

    /// Takes a job that has run, and publishes its events and outcomes.
    pub fn finish_job(&mut self, job: Job, outputs: &mut Outputs) -> Result<(), Fault> {
        let Job { mut applier, left, decisions, members, counts, .. } = job;
        self.assert_may_publish(&applier, &decisions);
        if let Some(members) = members {
            self.membership.clone_from(&applier.machine.membership);
            self.last_index_at_member_change = self.driver.last_index();
            // Raft learns of the new members only after they are written to the store, because
            // after a crash it starts with the stored members.
            self.driver.follow_members(&members)?;
        }
        if left.len() > 0 {
            // The entries that the job has left come first, so the prefetched group is no longer
            // the next group.
            self.next_group = None;
        }
        self.backlog.put_back(left);
        self.own_sums.take_from(&mut applier.writer.checksums);
        outputs.wrote |= self.applied != applier.applied;
        self.applied = applier.applied;
        self.revision = applier.machine.revision;
        self.alarms.clone_from(&applier.machine.alarms);
        self.applier = Some(applier);
        self.publish_group(decisions, outputs);
        self.truncate_log()?;
        // If the job has counted the keys of expired leases, the result is used at once.
        self.is_expiry_due |= counts.is_requested();
        self.revoke_expired(&counts);
        Ok(())
    }

    /// Checks the result of a job against the state from before it.
    fn assert_may_publish(&self, applier: &Applier, decisions: &Decisions) {
        let events = &decisions.events;
        let revision = applier.machine.revision;
        debug_assert!(
            applier.applied.index >= self.applied.index,
            "I3: the applied index decreases"
        );
        debug_assert_eq!(
            self.status.visible_revision(),
            revision,
            "I3: outcomes and events are published before their revision is visible"
        );
        debug_assert!(events.is_sorted_by(|a, b| a.at < b.at), "I3: events are out of order");
        let revisions = events.chunk_by(|a, b| a.at.main == b.at.main).filter_map(|it| it.first());
        debug_assert!(
            decisions.is_spilled || revisions.map(|it| it.at.main).eq(self.revision + 1..=revision),
            "I3: the events of a group do not match its revisions"
        );
    }

    /// The state machine. `None` while a job has it.
    pub fn machine(&self) -> Option<&Machine> {
        self.applier.as_ref().map(|applier| &applier.machine)
    }

    /// Whether committed entries wait for a job.
    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Whether the backlog of committed entries in memory is full. Further entries then stay in the
    /// log, so a member that applies slowly does not run out of memory, and continues with
    /// heartbeats and syncs.
    pub fn is_backlog_full(&self) -> bool {
        self.backlog.bytes() >= self.config.backlog_bytes_max
    }

    /// On the leader: whether the entries that it has appended would fill its backlog. It then
    /// appends no proposals.
    pub(super) fn has_too_much_unapplied(&self) -> bool {
        self.backlog.bytes() + self.driver.unreturned_bytes() >= self.config.backlog_bytes_max
    }

    /// Publishes the events and the outcomes of a group that is written.
    fn publish_group(&mut self, decisions: Decisions, outputs: &mut Outputs) {
        let Decisions { entries, no_ops, events, entry_bytes, is_spilled, footprint, mutations } =
            decisions;
        let ReplicaConfig { member, boot, .. } = self.config;
        let is_own = |id: &ProposalId| id.member == member && id.boot == boot;
        let own = entries.iter().map(|entry| entry.id).filter(is_own);
        self.status.space.release(own.map(|id| id.counter));
        // Entries that are replayed after a start are not counted in the metrics.
        if self.is_recovered() {
            self.status.counters.add(entries.iter().map(|entry| (entry.tally, is_own(&entry.id))));
        }
        let times = WriteTimes {
            applied: (self.config.clock)(),
            ..self.entry_times.advance_to(self.applied.index)
        };
        for mutation in &mutations {
            self.follow_mutation(mutation, outputs);
        }

        for EntryOutcome { id, trace, result, revision, .. } in entries {
            if let Some(trace) = trace {
                self.record_trace(trace, times, outputs);
            }
            if is_own(&id) {
                self.expiry.proposal_ended(id.counter);
                self.own.remove_applied(id.counter);
                let outcome = Outcome::Decided { result, revision, times };
                outputs.outcomes.push(ProposalOutcome { counter: id.counter, outcome });
            }
        }

        let timeout = self.timeout();
        for ProposalId { counter, .. } in no_ops.into_iter().filter(is_own) {
            let is_dropped = self.own.handle_no_op(counter, timeout);
            if is_dropped {
                self.give_up(counter, Unavailable::TimedOut, outputs);
            }
        }
        // This must run after the loops above. A proposal of this member from an earlier term that
        // is still not applied now is lost.
        for counter in self.own.handle_new_term(self.applied.term, timeout) {
            self.give_up(counter, Unavailable::LeaderFailed, outputs);
        }

        if is_spilled || !events.is_empty() {
            let revision = self.revision;
            let hold = Hold::new(&self.store, &self.status);
            let changes =
                Arc::new(EventBatch { events, entry_bytes, revision, is_spilled, footprint, hold });
            // The rows of the next group may have been read before these changes.
            self.next_group = self.next_group.take().and_then(|group| group.with_changes(&changes));
            outputs.events.push(changes);
        }
    }

    /// Records the times of a traced command that was applied.
    fn record_trace(&mut self, trace: TraceContext, times: WriteTimes, outputs: &mut Outputs) {
        // A replay applies old entries again. Their traces have ended.
        if !self.is_recovered() {
            return;
        }
        // The other members may commit an entry before this member has synced it.
        let is_synced = times.synced > 0;
        if is_synced {
            outputs.traced.push((trace, times));
        } else {
            self.unsynced_traces.push((trace, times));
        }
        if self.leads() && !self.is_alone() {
            self.replications.track(self.applied.index, trace, times.appended);
        }
    }

    /// Passes a written mutation on to lease expiry, to the outputs or to the steady time.
    fn follow_mutation(&mut self, mutation: &Mutation, outputs: &mut Outputs) {
        match mutation {
            Mutation::RemoveLease { id } => self.expiry.lease_ended(*id),
            Mutation::Compacted { revision } => outputs.compacted = Some(*revision),
            Mutation::Mark { unix_ms, .. } => {
                if self.leads_in() == Some(self.applied.term) {
                    self.steady_time.set_back_to_own_mark(*unix_ms);
                } else {
                    self.steady_time.set_to_mark(*unix_ms);
                }
                self.set_time();
            }
            // Every change of users or roles also writes the row `Switch`.
            Mutation::Auth(row) => outputs.changed_rights |= matches!(**row, Row::Switch(_)),
            Mutation::SetTakeOver(_)
            | Mutation::SetHandOver(_)
            | Mutation::SetLive { .. }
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
            | Mutation::SetStandby(_)
            | Mutation::SetLevel(_)
            | Mutation::Unmark { .. } => {}
        }
    }
}
