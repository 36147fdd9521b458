//! Writes the changes of a group of entries to the store.
//!
//! All changes of a group go into one atomic write, together with the applied index. The exception
//! is a large change, such as a delete of many keys, which would not fit into memory. Some of its
//! rows are *spilled*, that is, written earlier in batches of their own. Readers ignore these rows
//! until their revision is visible, and after a crash the entry is applied again.
//! `store/mod.rs` describes the steps.
//!
//! "I3" in the assertions is the invariant "One write" of ARCHITECTURE.md.

use std::cell::RefCell;
use std::sync::Arc;

use metastore_domain::effects::{Spill, Spilled};
use metastore_domain::kv::version::APART_BYTES;
use metastore_domain::{Fault, Machine, Mutation};
use metastore_messages::failpoints::Failpoint;

use crate::raft::members::{self, Members};
use crate::replica::cluster::checksums::Checksums;
use crate::replica::status::quotas::Changes;
use crate::replica::status::{MemberStatus, Operation};
use crate::store::codec::encode_position;
use crate::store::read::counts::ChunkChanges;
use crate::store::snapshot::entry_revisions::EntryRevisions;
use crate::store::{Applied, Batch, Column, Prefetched, Store};

/// The size thresholds that decide how changes are written to the store.
#[derive(Debug, Clone, Copy)]
pub struct WriteSizes {
    /// The number of keys that a large delete reads at once, so that it need not fit into memory.
    pub part_keys: usize,
    /// A large change writes the rows that it has collected when they exceed this many bytes.
    pub part_bytes: usize,
    /// Values of this length and more are stored in the column `values`, not in their rows.
    pub apart_bytes: usize,
}

impl WriteSizes {
    /// The default sizes. 4 MiB is a small part of the memory that the store has for new rows.
    pub const USUAL: Self = Self { part_keys: 1000, part_bytes: 4 << 20, apart_bytes: APART_BYTES };
}

/// Gets the mutations of leases that a change spills, and that are therefore not among its effects.
pub(crate) trait LeaseObserver: std::fmt::Debug + Send + Sync {
    fn observe(&self, mutation: &Mutation);
}

/// Collects the rows of the next write.
///
/// It publishes the current disk call in `status`, so that a call that hangs can be detected. The
/// status contains one call of the apply job at a time: `set_apply_call` replaces that call and
/// restarts its timer.
#[derive(Debug)]
pub(crate) struct StoreWriter {
    store: Store,
    pub(super) status: Arc<MemberStatus>,
    pub(super) sizes: WriteSizes,
    /// The rows of the next write.
    batch: Batch,
    /// How the next write changes the store's counts of keys (`store/read/counts.rs`).
    count_changes: ChunkChanges,
    /// Rows of a large change that wait to be spilled.
    to_spill: Batch,
    /// The weight of the mutations that spilled parts have left in `batch`.
    held_bytes: usize,
    /// Whether the current change has written live rows, which readers must not see yet.
    is_hiding: bool,
    pub(crate) leases: Option<Arc<dyn LeaseObserver>>,
    pub(crate) checksums: Checksums,
    /// What the next write changes in the prefixes with a quota; `None` without quotas.
    pub(crate) quota_changes: Option<Changes>,
    /// The store's revision after each log entry. The sidecar needs these revisions when it uploads
    /// the log to the object store for backups.
    entry_revisions: EntryRevisions,
    /// Whether new entries are added to `entry_revisions`. It is set again for each apply job.
    pub(crate) is_log_backed_up: bool,
}

impl StoreWriter {
    pub(crate) fn new(
        store: Store,
        status: Arc<MemberStatus>,
        sizes: WriteSizes,
        checksums: Checksums,
    ) -> Self {
        Self {
            store,
            status,
            sizes,
            batch: Batch::default(),
            count_changes: ChunkChanges::default(),
            to_spill: Batch::default(),
            held_bytes: 0,
            is_hiding: false,
            leases: None,
            checksums,
            quota_changes: None,
            entry_revisions: EntryRevisions::default(),
            is_log_backed_up: false,
        }
    }

    /// Called at the start. If the store contains the revision after the entry `applied`, the
    /// previous process was keeping the log for backups. This process then loads `entry_revisions`,
    /// and keeps the log until the sidecar reports. This does not set `is_log_backed_up`.
    pub(crate) fn resume_log_backup(&mut self, applied: u64) -> Result<(), Fault> {
        if let Some(revisions) = EntryRevisions::resume(self.store.engine().newest(), applied)? {
            self.entry_revisions = revisions;
            self.status.stored_log.resume();
        }
        Ok(())
    }

    /// Records that all mutations of the entry `index` have been added, and that the entry has
    /// moved the revision from `before` to `after`.
    pub(crate) fn entry_ended(&mut self, index: u64, before: i64, after: i64) {
        self.checksums.end_entry(index);
        if self.is_log_backed_up {
            self.entry_revisions.note(index, before, after, &mut self.batch);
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
        let Self { store, status, batch, count_changes, entry_revisions, .. } = self;
        store.counts().put_changes(count_changes, batch);
        entry_revisions.put(batch);
        batch.set_state(machine, applied);
        batch.sort();

        status.begin_write(machine.revision);
        status.set_apply_call(Operation::StoreWrite);
        if std::mem::take(&mut self.is_hiding) {
            store.write_and_show(batch)?;
        } else {
            store.engine().write(batch)?;
        }
        status.clear_apply_call();
        batch.clear();
        self.held_bytes = 0;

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
        status.set_apply_call(Operation::StoreRead);
        store.counts().settle_gaps(store.engine().newest(), revision)?;
        status.clear_apply_call();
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

    /// Adds a part of a large change. Its early rows are written at once. Its other rows wait for
    /// the last write, unless they have become too many.
    fn add_part(&mut self, part: &[Mutation]) -> Result<Spilled, Fault> {
        // A marker row does not prove that these rows are stored: the release that has written it
        // may have kept them for the last write.
        let mut unmarked = Batch::default();
        for mutation in part {
            self.account_for(mutation)?;
            match mutation {
                _ if !mutation.is_early_row() => {
                    self.batch.add(mutation);
                    self.held_bytes += mutation.weight();
                }
                Mutation::SetValue { at, value } => {
                    let reads = self.store.engine().newest();
                    let stored = reads.get_pinned(Column::Values, &encode_position(*at))?;
                    if stored.is_none_or(|stored| (*stored).as_ref() != value.as_ref()) {
                        unmarked.add(mutation);
                    }
                }
                Mutation::SetLease { .. } | Mutation::SetLeaseLeft { .. } => {
                    unmarked.add(mutation);
                    if let Some(leases) = &self.leases {
                        leases.observe(mutation);
                    }
                }
                _ => self.add_to_spill(mutation)?,
            }
        }
        // A part ends between two keys, and the `Attach` of a key precedes its `LogEvent`. So if
        // this batch ends with a put, that put is a marker row.
        self.spill()?;
        // The events come first, because they say how to undo the other rows.
        self.write_early(&unmarked)?;
        let is_full = self.held_bytes > self.sizes.part_bytes;
        if is_full {
            self.write_hidden()?;
        }
        Failpoint::BetweenDeleteParts.reach();
        // This is needed if no batch was written, so that a long replay does not look like one call
        // that hangs.
        self.report_that_reading_resumes();
        self.status.advance_large_change();
        Ok(if is_full { Spilled::AllRows } else { Spilled::EarlyRows })
    }

    fn add_to_spill(&mut self, mutation: &Mutation) -> Result<(), Fault> {
        self.to_spill.add(mutation);
        let is_full = self.to_spill.encoded_bytes() > self.sizes.part_bytes;
        if is_full && ends_with_marker_row(mutation) { self.spill() } else { Ok(()) }
    }

    /// Writes the live rows that the parts so far have changed, without showing them to readers.
    fn write_hidden(&mut self) -> Result<(), Fault> {
        if !self.is_hiding {
            self.is_hiding = true;
            // From here on, a reader of a single key needs a snapshot too.
            self.status.begin_write(self.store.newest().state()?.revision + 1);
            // This may wait for the flush of a checkpoint.
            self.status.set_apply_call(Operation::StoreWrite);
            self.store.hide_from(&mut self.batch);
        }
        self.batch.sort();
        self.write_early(&self.batch)?;
        self.batch.clear();
        self.held_bytes = 0;
        Ok(())
    }

    /// Writes a batch of a large change other than its last, unless the batch is empty.
    fn write_early(&self, batch: &Batch) -> Result<(), Fault> {
        if batch.iter().next().is_some() {
            self.status.set_apply_call(Operation::StoreWrite);
            self.store.engine().write(batch)?;
            self.report_that_reading_resumes();
        }
        Ok(())
    }

    /// Writes the batch `to_spill`, unless it was already written before a crash. It is not written
    /// twice, because the disk may have no space for that.
    fn spill(&mut self) -> Result<(), Fault> {
        if self.is_spill_batch_stored()? {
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
        self.write_early(&self.to_spill)?;
        self.to_spill.clear();
        Ok(())
    }

    /// Whether the store contains the marker row of `to_spill` (see [`ends_with_marker_row`]). It
    /// must be called before the batch is sorted, because sorting may put another row last.
    fn is_spill_batch_stored(&self) -> Result<bool, Fault> {
        let Some((column, key)) = self.to_spill.last_put() else { return Ok(false) };
        Ok(self.store.engine().newest().get(column, key)?.is_some())
    }

    /// Publishes a read as the current disk call. A spill interrupts the state machine, which then
    /// continues to read the rows of the change, and all of its work is reported as reading.
    fn report_that_reading_resumes(&self) {
        self.status.set_apply_call(Operation::StoreRead);
    }
}

/// Whether the last row of `mutation` is a *marker row*: one that is written only once, and that
/// the same change never removes.
///
/// If a spilled batch ends with a put, that put must be a marker row. Batches are written
/// atomically and in order, so if the row exists after a crash, its batch and all earlier batches
/// exist too.
///
/// * `LogEvent` ends with its row in the column `events`. If it ends a version whose value is
///   stored apart, it ends with a row in `garbage` instead, which lists such values for removal.
/// * `LogBirth` is one row in `births`, which lists the creations and deletions of keys.
fn ends_with_marker_row(mutation: &Mutation) -> bool {
    matches!(mutation, Mutation::LogEvent(_) | Mutation::LogBirth { .. })
}

/// Passes the parts of a large change to the writer while the state machine is producing them.
/// Between the commands, the caller of the state machine uses the same writer.
pub(crate) struct SharedWriter<'s> {
    pub(crate) writer: RefCell<&'s mut StoreWriter>,
    /// The rows that were read in advance. A part makes those of its keys outdated.
    pub(crate) prefetched: &'s Prefetched,
}

impl Spill for SharedWriter<'_> {
    fn keys_per_part(&self) -> usize {
        self.writer.borrow().sizes.part_keys
    }

    fn bytes_per_part(&self) -> usize {
        self.writer.borrow().sizes.part_bytes
    }

    fn take(&self, part: Vec<Mutation>) -> Result<Spilled, Fault> {
        for mutation in &part {
            if let Mutation::LogEvent(event) = mutation {
                self.prefetched.forget(&event.key);
            }
        }
        self.writer.borrow_mut().add_part(&part)
    }
}

#[cfg(test)]
#[path = "store_writer_tests.rs"]
mod tests;
