//! Applies committed entries, one [`Job`] at a time. A job *decides* a group of entries, which
//! means that it runs their commands, and writes their changes together. Only then does the replica
//! publish the events and the outcomes (`outcomes.rs`).
//!
//! A job may run on another thread. Until it is finished, the replica's `applied`, `revision`,
//! `membership` and `alarms` keep their values from before the job, as if its entries were not
//! applied yet.
//!
//! The assertions name the invariants that they check, such as I3, which ARCHITECTURE.md lists.

use metastore_domain::{Command, Fault, Machine};

use super::job::{Applier, Job};
use super::replica::Replica;
use crate::replica::outputs::Outputs;
use crate::replica::write::backlog::GROUP_MAX;
use crate::replica::write::groups::Decisions;
use crate::replica::write::prefetch::{NextGroup, Prefetch};

impl Replica {
    /// Applies all committed entries on this thread, and returns whether there were any. In an
    /// iteration of the consensus loop, this comes between [`Self::begin`] and [`Self::finish`].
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
        // A job also counts the keys of expired leases, so it may be needed without any entry.
        let has_work = !self.backlog.is_empty() || self.expiry.requested_counts.is_requested();
        if !has_work {
            return Ok(None);
        }
        let Some(mut applier) = self.applier.take() else { return Ok(None) };
        let prefetched = self.next_group.take();
        let entries_max = prefetched.as_ref().map_or(GROUP_MAX, |group| group.entries);
        let group = self.backlog.next_group(entries_max)?;
        let last_index = group.last().map_or(self.applied.index, |entry| entry.position.index);
        debug_assert!(
            last_index <= self.driver.raft_status().commit,
            "I4: an entry is applied before it is committed"
        );
        debug_assert!(
            last_index <= self.driver.durable(),
            "I4: an entry is applied before it is synced"
        );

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

        // `time_of_day` is set only while the sidecar backs up the log, for which it needs the
        // revision after each entry.
        applier.writer.is_log_backed_up = self.time_of_day.is_some();
        Ok(Some(Job {
            applier,
            undecided: group.into_iter(),
            prefetched,
            decisions: Decisions::default(),
            // The checksums of the log's newest terms are stored again if a term begins.
            lineage: self.driver.changed_lineage(self.applied.index, last_index),
            members: None,
            key_counts: std::mem::take(&mut self.expiry.requested_counts),
            now_ms: self.now_ms,
        }))
    }

    /// Takes a job that has run, and publishes its events and outcomes.
    pub fn finish_job(&mut self, job: Job, outputs: &mut Outputs) -> Result<(), Fault> {
        let Job { mut applier, undecided, decisions, members, key_counts, .. } = job;
        self.assert_may_publish(&applier, &decisions);
        if let Some(members) = members {
            self.membership.clone_from(&applier.machine.membership);
            self.last_index_at_member_change = self.driver.last_index();
            // Raft learns of the new members only after they are written to the store, because
            // after a crash it starts with the stored members.
            self.driver.follow_members(&members)?;
        }
        if undecided.len() > 0 {
            // The job has left a part of a large group. Those entries come first, so the prefetched
            // group is no longer the next group.
            self.next_group = None;
        }
        self.backlog.put_back(undecided);
        // The consistency check compares these checksums between the members.
        self.own_sums.take_from(&mut applier.writer.checksums);
        let has_applied_entries = self.applied != applier.applied;
        outputs.wrote |= has_applied_entries;
        self.applied = applier.applied;
        self.revision = applier.machine.revision;
        self.alarms.clone_from(&applier.machine.alarms);
        self.applier = Some(applier);
        self.publish_group(decisions, outputs);
        self.truncate_log()?;
        // If the job has counted the keys of expired leases, the result is used at once.
        self.is_expiry_due |= key_counts.is_requested();
        self.revoke_expired(&key_counts);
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
        // A change is *spilled* if it is too large for memory, and is written in parts. Its events
        // are not checked against its revisions.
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
}
