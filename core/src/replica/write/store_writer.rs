//! Writes the changes of a group of entries to the store.
//!
//! All changes of a group are in one write, together with the applied index. A large change would
//! not fit into memory. Some of its rows are *spilled*: written earlier, in batches of their own.
//! Readers do not look at these rows before their revision is visible, and after a crash the entry
//! is applied again.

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

/// How a change is divided, so that neither memory nor one write has to hold a large one.
#[derive(Debug, Clone, Copy)]
pub struct PartSizes {
    /// Keys that a delete reads at once.
    pub keys: usize,
    /// Bytes of rows that are spilled at once.
    pub bytes: usize,
    /// Values of this length and more are stored in the column `values`, not in their rows.
    pub apart_bytes: usize,
}

impl PartSizes {
    /// 4 MiB are a small part of the memory that the store has for new rows.
    pub const USUAL: Self = Self { keys: 1000, bytes: 4 << 20, apart_bytes: APART_BYTES };
}

#[derive(Debug)]
pub(crate) struct StoreWriter {
    store: Store,
    pub(super) status: Arc<MemberStatus>,
    pub(super) sizes: PartSizes,
    /// The rows of the next write.
    batch: Batch,
    births: ChunkChanges,
    /// Rows of a large change that wait to be spilled.
    to_spill: Batch,
    pub(crate) checksums: Checksums,
    /// What the next write changes in the prefixes with a quota; `None` without quotas.
    pub(crate) quota_changes: Option<Changes>,
    revisions: EntryRevisions,
    /// Whether the revision after each entry is recorded, for the stored log of backups.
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
            births: ChunkChanges::default(),
            to_spill: Batch::default(),
            checksums,
            quota_changes: None,
            revisions: EntryRevisions::default(),
            records_revisions: false,
        }
    }

    /// Goes on to store the log if that was done up to the entry `applied`, before this start.
    pub(crate) fn resume_revisions(&mut self, applied: u64) -> Result<(), Fault> {
        if let Some(revisions) = EntryRevisions::resume(self.store.engine().newest(), applied)? {
            self.revisions = revisions;
            self.status.stored_log.resume();
        }
        Ok(())
    }

    /// All mutations of an entry were added. It has taken the revision from `before` to `after`.
    pub(crate) fn entry_ended(&mut self, index: u64, before: i64, after: i64) {
        self.checksums.entry_ended(index);
        if self.records_revisions {
            self.revisions.note(index, before, after, &mut self.batch);
        }
    }

    /// Adds a mutation to the next write.
    pub(crate) fn add(&mut self, mutation: &Mutation) -> Result<(), Fault> {
        self.count(mutation)?;
        self.batch.add(mutation);
        Ok(())
    }

    /// Adds the list of members that take part in consensus to the next write.
    pub(crate) fn set_configuration(&mut self, members: &Members) {
        self.batch.set_configuration(&members::encode(members));
    }

    /// Adds the newest terms of the log to the next write.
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
        let Self { store, status, batch, births, revisions, .. } = self;
        store.counts().put_changes(births, batch);
        revisions.put(batch);
        batch.set_state(machine, applied);
        batch.sort();

        status.begin_write(machine.revision);
        status.enter_apply(Operation::StoreWrite);
        store.engine().write(batch)?;
        status.leave_apply();
        batch.clear();

        if let Some(changes) = self.quota_changes.take() {
            changes.publish();
        }
        store.counts().apply_changes(&std::mem::take(births), machine.revision);
        status.enter_apply(Operation::StoreRead);
        store.counts().settle_gaps(store.engine().newest(), machine.revision)?;
        status.leave_apply();
        Ok(())
    }

    fn count(&mut self, mutation: &Mutation) -> Result<(), Fault> {
        let Self { store, batch, births, checksums, .. } = self;
        checksums.add(mutation);
        if let Some(changes) = &mut self.quota_changes {
            changes.add(mutation);
        }
        store.counts().track(births, mutation, store.engine().newest(), batch)
    }

    /// Adds a part of a large change: spills its rows where that is possible, and adds the
    /// others to the next write.
    fn add_part(&mut self, part: &[Mutation]) -> Result<(), Fault> {
        for mutation in part {
            if !mutation.can_be_spilled() {
                self.add(mutation)?;
                continue;
            }
            self.count(mutation)?;
            self.to_spill.add(mutation);
            let is_logged = matches!(mutation, Mutation::LogEvent(_) | Mutation::LogBirth { .. });
            if is_logged && self.to_spill.encoded_bytes() > self.sizes.bytes {
                self.spill()?;
            }
        }
        self.spill()?;
        Failpoint::BetweenDeleteParts.reach();
        // Also if a replay has written nothing: the next part is a new disk call.
        self.status.enter_apply(Operation::StoreRead);
        self.status.advance_large_change();
        Ok(())
    }

    /// Writes the batch `to_spill`. Batches are spilled whole and in order. After a crash the first
    /// batches may be on the disk already, and are not written twice: the disk may have no space
    /// for that. Each batch ends with a row of `events`, `births` or `garbage`, which is written
    /// once and which the same change never removes. If that row exists, the batch and all earlier
    /// batches exist.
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
        self.status.enter_apply(Operation::StoreRead);
        self.to_spill.clear();
        Ok(())
    }
}

/// Takes the parts of a large change while it is decided.
pub(crate) struct Parts<'s>(pub(crate) RefCell<&'s mut StoreWriter>);

impl Spill for Parts<'_> {
    fn keys_per_part(&self) -> usize {
        self.0.borrow().sizes.keys
    }

    fn take(&self, part: Vec<Mutation>) -> Result<(), Fault> {
        self.0.borrow_mut().add_part(&part)
    }
}

#[cfg(test)]
#[path = "store_writer_tests.rs"]
mod tests;
