//! The state machine with its store, and the job of applying one group of entries to them.
//!
//! A job first *decides* each entry: it runs the entry's command in the state machine, which
//! yields the changes and the outcome. It then writes the changes of the whole group.
//!
//! A [`Job`] owns the [`Applier`] while it exists. So it can run on any thread without a lock, and
//! there is never more than one.

use std::sync::Arc;

use metastore_domain::cluster::membership::Roles;
use metastore_domain::command::LONG_WORK;
use metastore_domain::{Fault, Machine, Mutation};
use metastore_messages::failpoints::Failpoint;

use crate::raft::{Lineage, Members};
use crate::replica::cluster::checksums::Checksums;
use crate::replica::config::ReplicaConfig;
use crate::replica::lease::expiry::KeyCounts;
use crate::replica::lease::keeper::LeaseKeeper;
use crate::replica::status::{MemberStatus, Operation};
use crate::replica::write::backlog::BacklogEntry;
use crate::replica::write::groups::{Decisions, decide, plan_prefetch};
use crate::replica::write::prefetch::NextGroup;
use crate::replica::write::store_writer::{LeaseObserver, StoreWriter};
use crate::store::{Applied, Store};

/// The state machine, and everything that is needed to write its changes to the store.
#[derive(Debug)]
pub(super) struct Applier {
    pub(super) store: Store,
    pub(super) status: Arc<MemberStatus>,
    pub(super) leases: Arc<LeaseKeeper>,
    pub(super) machine: Machine,
    pub(super) writer: StoreWriter,
    pub(super) applied: Applied,
}

impl Applier {
    /// Takes the state that the store has recovered, and publishes it.
    pub(super) fn open(
        config: &ReplicaConfig,
        store: Store,
        machine: Machine,
        applied: Applied,
        status: &Arc<MemberStatus>,
        leases: &Arc<LeaseKeeper>,
    ) -> Result<Self, Fault> {
        let status = Arc::clone(status);
        let leases = Arc::clone(leases);
        leases.load(&machine.leases);
        let checksums = Checksums::new(config.compared_entries, applied.index);
        let mut writer =
            StoreWriter::new(store.clone(), Arc::clone(&status), config.sizes, checksums);
        writer.leases = Some(Arc::clone(&leases) as _);
        writer.resume_log_backup(applied.index)?;
        status.set_auth(&machine.auth);
        // Nothing is written here, but `publish` requires that the revision has been announced.
        status.begin_write(machine.revision);
        let applier = Self { store, status, leases, machine, writer, applied };
        applier.publish();
        Ok(applier)
    }

    /// Writes the decided changes together with the applied index, and then makes the new revision
    /// visible.
    fn write(&mut self, now_ms: i64) -> Result<(), Fault> {
        // The rights are published before the write, so that a reader that sees the new rows also
        // sees the rights that apply to them.
        self.status.set_auth(&self.machine.auth);
        self.writer.write(&self.machine, self.applied)?;
        Failpoint::AfterStoreWrite.reach();
        self.status.set_applied_at(now_ms);
        self.publish();
        Ok(())
    }

    /// Publishes the revision and the totals. This must precede the outcomes, because a client may
    /// request these numbers as soon as it has its response.
    fn publish(&self) {
        // "I3" is the invariant "One write" of ARCHITECTURE.md.
        debug_assert_eq!(
            self.status.writing_revision(),
            self.machine.revision,
            "I3: a revision becomes visible without its write"
        );
        self.status.make_visible(self.machine.revision, self.machine.compacted);
        self.status.set_machine(&self.machine);
        self.status.set_applied_term(self.applied.term);
    }
}

impl LeaseObserver for LeaseKeeper {
    fn observe(&self, mutation: &Mutation) {
        self.apply_mutation(mutation);
    }
}

/// One group of committed entries to decide and write.
pub struct Job {
    pub(super) applier: Box<Applier>,
    /// A large group leaves some of these entries for the next job.
    pub(super) undecided: std::vec::IntoIter<BacklogEntry>,
    /// Set if the group was formed ahead, so that another thread could read its rows.
    pub(super) prefetched: Option<NextGroup>,
    pub(super) decisions: Decisions,
    /// The updated record of the leaders that wrote the log, if a term begins in the group.
    pub(super) lineage: Option<Lineage>,
    /// The new voters and learners. The job sets this field if the group changes a member.
    pub(super) members: Option<Members>,
    /// A request to count the keys of expired leases after the group, and its result.
    pub(super) key_counts: KeyCounts,
    pub(super) now_ms: i64,
}

impl Job {
    /// Whether the job may take longer than the two thread switches that running it on another
    /// thread would cost.
    pub(super) fn is_long(&self) -> bool {
        let work: usize = self.undecided.as_slice().iter().map(|entry| entry.work).sum();
        work >= LONG_WORK || self.key_counts.is_requested()
    }

    /// The number of entries that are not decided yet.
    pub fn undecided_count(&self) -> usize {
        self.undecided.len()
    }

    /// Decides the entries, and writes their changes. To be called once.
    pub fn run(&mut self) -> Result<(), Fault> {
        if self.undecided_count() > 0 {
            Failpoint::BeforeApply.reach();
            let status = Arc::clone(&self.applier.status);
            // The guard keeps scans of the quotas' usage from beginning during the write. The
            // writer records in `quota_changes` how the write changes that usage.
            let (_quota_guard, quota_changes) = status.quotas.begin_write();
            self.applier.writer.quota_changes = quota_changes;
            self.apply()?;
        }
        self.key_counts.count(&self.applier.store, &self.applier.status)
    }

    fn apply(&mut self) -> Result<(), Fault> {
        let Applier { store, status, leases, machine, writer, applied } = &mut *self.applier;
        let index_before = applied.index;
        writer.checksums.has_other_members = machine.membership.members.len() > 1;
        // The whole decision is reported as a disk read, although it also runs the commands. A
        // command that never returns therefore looks like a hanging disk, which does not fail the
        // liveness probe. A restart would not help, because it would apply the same entry again.
        status.set_apply_call(Operation::StoreRead);
        let rows = match self.prefetched.take() {
            Some(group) => group.into_rows(),
            None => Arc::new(plan_prefetch(self.undecided.as_slice())),
        };
        self.decisions = decide(store, machine, writer, applied, &mut self.undecided, &rows)?;
        status.clear_apply_call();

        // The deadlines are updated before the write, so that a client that finds the keys of a
        // lease deleted also finds that the lease has ended.
        let mutations = &self.decisions.mutations;
        for mutation in mutations {
            leases.apply_mutation(mutation);
        }
        let changes_members = |mutation: &Mutation| {
            matches!(mutation, Mutation::SetMember(_) | Mutation::RemoveMember { .. })
        };
        if mutations.iter().any(changes_members) {
            let Roles { voters, learners } = machine.membership.roles();
            let members = Members { voters, learners };
            writer.set_configuration(&members);
            self.members = Some(members);
        }
        if let Some(lineage) = self.lineage.take()
            && let Some(stored) = lineage.encode_if_changed(index_before, applied.index)
        {
            writer.set_lineage(&stored);
        }
        self.applier.write(self.now_ms)
    }

    /// The state machine, and the last entry that was applied to it.
    pub fn state(&self) -> (&Machine, Applied) {
        (&self.applier.machine, self.applier.applied)
    }
}
