//! Writes the changes of a group of entries to the store.
//!
//! All changes of a group go into one atomic write, together with the applied index. The exception
//! is a large change, such as a delete of many keys, which would not fit into memory. Some of its
//! rows are *spilled*, that is, written earlier in batches of their own. Readers ignore these rows
//! until their revision is visible, and after a crash the entry is applied again.
//!
//! "I3" in the assertions is the invariant "One write" of ARCHITECTURE.md.

use std::cell::RefCell;
use std::sync::Arc;

use metastore_domain::effects::Spill;
use metastore_domain::kv::version::APART_BYTES;
use metastore_domain::{Fault, Machine, Mutation};
use metastore_messages::failpoints::Failpoint;

use crate::raft::members::{self, Members};
use crate::replica::cluster::checksums::Checksums;
use crate::replica::status::quotas::Changes;
use crate::replica::status::{MemberStatus, Operation};
use crate::store::read::counts::ChunkChanges;
use crate::store::snapshot::entry_revisions::EntryRevisions;
use crate::store::{Applied, Batch, Column, Store};

/// The sizes of the parts into which a large change is divided, so that it never has to fit into
/// memory or into one write, and the size from which a value is stored apart from its row.
#[derive(Debug, Clone, Copy)]
pub struct PartSizes {
    /// The number of keys that a delete reads at once.
    pub keys: usize,
    /// Bytes of rows that are spilled at once.
    pub bytes: usize,
    /// Values of this length and more are stored in the column `values`, not in their rows.
    pub apart_bytes: usize,
}

impl PartSizes {
    /// The default sizes. 4 MiB is a small part of the memory that the store has for new rows.
    pub const USUAL: Self = Self { keys: 1000, bytes: 4 << 20, apart_bytes: APART_BYTES };
}

/// Collects the rows of the next write. It records each call to the store in `status`
/// (`enter_apply` and `leave_apply`), so that a call that hangs can be detected. Each `enter_apply`
/// replaces the previous record, so consecutive calls need no `leave_apply` between them.
#[derive(Debug)]
pub(crate) struct StoreWriter {
    store: Store,
    pub(super) status: Arc<MemberStatus>,
    pub(super) sizes: PartSizes,
    /// The rows of the next write.
    batch: Batch,
    /// How the next write changes the store's counts of keys (`store/read/counts.rs`).
    count_changes: ChunkChanges,
    /// Rows of a large change that wait to be spilled.
    to_spill: Batch,
    pub(crate) checksums: Checksums,
    /// What the next write changes in the prefixes with a quota; `None` without quotas.
    pub(crate) quota_changes: Option<Changes>,
    revisions: EntryRevisions,
    /// Whether the revision after each entry is recorded. The sidecar needs these revisions when it
    /// uploads the log to the object store for backups.
    pub(crate) records_revisions: bool,
}

impl StoreWriter {
    pub(crate) fn new(
        store: Store,
        status: Arc<MemberStatus>,
        sizes: PartSizes,
        checksums: Checksums,
    ) -> Self {
        Self {
            store,
            status,
            sizes,
            batch: Batch::default(),
            count_changes: ChunkChanges::default(),
            to_spill: Batch::default(),
            checksums,
            quota_changes: None,
            revisions: EntryRevisions::default(),
            records_revisions: false,
        }
    }

    /// Called at the start. If the store contains the recorded revisions up to the entry `applied`,
    /// the previous process was keeping the log for backups, and this process continues to do so.
    pub(crate) fn resume_revisions(&mut self, applied: u64) -> Result<(), Fault> {
        if let Some(revisions) = EntryRevisions::resume(self.store.engine().newest(), applied)? {
            self.revisions = revisions;
            self.status.stored_log.resume();
        }
        Ok(())
    }

    /// Records that all mutations of the entry `index` have been added, and that the entry has
    /// moved the revision from `before` to `after`.
    pub(crate) fn entry_ended(&mut self, index: u64, before: i64, after: i64) {
        self.checksums.end_entry(index);
        if self.records_revisions {
            self.revisions.note(index, before, after, &mut self.batch);
        }
    }

    /// Adds a mutation to the next write.
    pub(crate) fn add(&mut self, mutation: &Mutation) -> Result<(), Fault> {
        self.account_for(mutation)?;
        self.batch.add(mutation);
        Ok(())
    }

    /// Adds the list of members that take part in consensus to the next write.
    pub(crate) fn set_configuration(&mut self, members: &Members) {
        self.batch.set_configuration(&members::encode(members));
    }

    /// Adds the lineage, which is the list of checksums of the log's newest terms, to the next
    /// write.
    pub(crate) fn set_lineage(&mut self, lineage: &[u8]) {
        self.batch.set_lineage(lineage);
    }

    /// Writes all mutations that were added, with the new state of the machine. Readers see them on
    /// return.
    pub(crate) fn write(&mut self, machine: &Machine, applied: Applied) -> Result<(), Fault> {
        debug_assert!(
            self.to_spill.iter().next().is_none(),
            "I3: a change becomes visible before all its parts are written"
        );
        let Self { store, status, batch, count_changes, revisions, .. } = self;
        store.counts().put_changes(count_changes, batch);
        revisions.put(batch);
        batch.set_state(machine, applied);
        batch.sort();

        status.begin_write(machine.revision);
        status.enter_apply(Operation::StoreWrite);
        store.engine().write(batch)?;
        status.leave_apply();
        batch.clear();

        self.update_counts(machine.revision)
    }

    /// Updates what is kept in memory about the store's keys, after the write of `revision`.
    fn update_counts(&mut self, revision: i64) -> Result<(), Fault> {
        let Self { store, status, count_changes, quota_changes, .. } = self;
        if let Some(changes) = quota_changes.take() {
            changes.publish();
        }
        store.counts().apply_changes(&std::mem::take(count_changes), revision);
        // Gaps are ranges of deleted keys that scans can skip. Finding them may read the store.
        status.enter_apply(Operation::StoreRead);
        store.counts().settle_gaps(store.engine().newest(), revision)?;
        status.leave_apply();
        Ok(())
    }

    /// Adds a mutation to the checksums, to the usage of prefix quotas, and to the counts of keys.
    fn account_for(&mut self, mutation: &Mutation) -> Result<(), Fault> {
        let Self { store, batch, count_changes, checksums, .. } = self;
        checksums.add(mutation);
        if let Some(changes) = &mut self.quota_changes {
            changes.add(mutation);
        }
        store.counts().track(count_changes, mutation, store.engine().newest(), batch)
    }

    /// Adds a part of a large change: spills its rows where that is possible, and adds the
    /// others to the next write.
    fn add_part(&mut self, part: &[Mutation]) -> Result<(), Fault> {
        for mutation in part {
            if !mutation.can_be_spilled() {
                self.add(mutation)?;
                continue;
            }
            self.account_for(mutation)?;
            self.to_spill.add(mutation);
            // A batch must end with a row that is written only once; see `spill`. These mutations
            // end with a row of `events`, `garbage` or `births`.
            let may_end_batch =
                matches!(mutation, Mutation::LogEvent(_) | Mutation::LogBirth { .. });
            if may_end_batch && self.to_spill.encoded_bytes() > self.sizes.bytes {
                self.spill()?;
            }
        }
        self.spill()?;
        Failpoint::BetweenDeleteParts.reach();
        // Reports the start of a new disk call even if `spill` has skipped its write, so that a
        // long replay does not look like one call that hangs.
        self.status.enter_apply(Operation::StoreRead);
        self.status.advance_large_change();
        Ok(())
    }

    /// Writes the batch `to_spill`, unless it is already in the store.
    ///
    /// After a crash, the first batches of a change may already be on the disk. They are not
    /// written twice, because the disk may have no space for that. Batches are written atomically
    /// and in order, and each ends with a row of the column `events`, `births` or `garbage`, which
    /// is written once and which the same change never removes. If that row exists, the batch and
    /// all earlier batches exist.
    fn spill(&mut self) -> Result<(), Fault> {
        if let Some((column, key)) = self.to_spill.last_put()
            && self.store.engine().newest().get(column, key)?.is_some()
        {
            self.to_spill.clear();
            return Ok(());
        }
        debug_assert!(
            self.to_spill
                .iter()
                .all(|(column, _)| !matches!(column, Column::Latest | Column::Meta)),
            "I3: a part of a change is visible before its last batch"
        );
        self.to_spill.sort();
        self.status.enter_apply(Operation::StoreWrite);
        self.store.engine().write(&self.to_spill)?;
        // The write has ended, and the state machine continues to read the rows of the change.
        self.status.enter_apply(Operation::StoreRead);
        self.to_spill.clear();
        Ok(())
    }
}

/// Passes the parts of a large change to the writer while the state machine is producing them.
/// Between the commands, the caller of the state machine uses the same writer.
pub(crate) struct SharedWriter<'s> {
    pub(crate) writer: RefCell<&'s mut StoreWriter>,
}

impl Spill for SharedWriter<'_> {
    fn keys_per_part(&self) -> usize {
        self.writer.borrow().sizes.keys
    }

    fn take(&self, part: Vec<Mutation>) -> Result<(), Fault> {
        self.writer.borrow_mut().add_part(&part)
    }
}

#[cfg(test)]
#[path = "store_writer_tests.rs"]
mod tests;
