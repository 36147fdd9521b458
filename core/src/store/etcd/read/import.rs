//! Writes the contents of an etcd database into an empty store.
//!
//! Each put or delete goes through the same [`Writer`] as a client's write, at the revision that
//! etcd gave it. So all derived data, such as the history, the totals and the keys of each lease,
//! is the same as in a store that has applied those writes. Changes are written in groups. A group
//! may end inside a revision, because nothing reads the store before the import is complete.

use std::panic::resume_unwind;
use std::thread::{Builder, Scope, ScopedJoinHandle};

use metastore_domain::effects::LoggedEvent;
use metastore_domain::machine::level::LEVEL_AUTH;
use metastore_domain::mvcc::{DeadTotals, Totals, Writer};
use metastore_domain::{Fault, Machine, Mutation, Overlay, Version, View};

use super::bolt::Bolt;
use super::changes::{Change, visit_changes};
use super::contents::Contents;
use crate::store::codec::encode_position;
use crate::store::read::counts;
use crate::store::read::prefetch::KEYS_MAX;
use crate::store::{Applied, Batch, Column, Provenance, Rows, Store};

/// A group ends at [`KEYS_MAX`] changes, or when their bbolt pages add up to this size. A change
/// keeps its whole page in memory until its group is converted into mutations.
const GROUP_BYTES: usize = 4 << 20;
/// The value of [`Import::events_from`] with which no revision keeps its events.
const NO_EVENTS: i64 = i64::MAX;

/// Imports the database `bolt`, whose summary is `contents`. If `keeps_history` is false, the store
/// is compacted to its newest revision. `progress` is called with the bytes of the changes imported
/// so far.
pub fn import(
    bolt: &Bolt<'_>,
    contents: &Contents,
    keeps_history: bool,
    store: &Store,
    progress: &dyn Fn(u64),
) -> Result<(), Fault> {
    let provenance =
        if contents.was_encrypted { Provenance::Encrypted } else { Provenance::Unknown };
    store.initialise(&mut provenance.to_batch())?;
    let events_from = if keeps_history { contents.compacted } else { NO_EVENTS };
    let compacted = if keeps_history { contents.compacted } else { contents.revision };
    std::thread::scope(|threads| {
        let mut import = Import {
            bolt,
            contents,
            store,
            events_from,
            totals: Totals::default(),
            batch: Batch::default(),
            threads,
            write_thread: None,
            spare_batch: Batch::default(),
        };
        import.write_changes(progress)?;
        import.finish(compacted)
    })
}

struct Import<'scope, 'env> {
    bolt: &'scope Bolt<'scope>,
    contents: &'scope Contents,
    store: &'scope Store,
    /// The first revision whose history is kept. Of earlier revisions, only the versions that are
    /// still live are kept.
    events_from: i64,
    totals: Totals,
    batch: Batch,
    threads: &'scope Scope<'scope, 'env>,
    /// The thread that writes the previous group while the next group is read. It returns its
    /// emptied batch for reuse.
    write_thread: Option<ScopedJoinHandle<'scope, Result<Batch, Fault>>>,
    /// A batch whose memory is used again.
    spare_batch: Batch,
}

impl Import<'_, '_> {
    fn write_changes(&mut self, progress: &dyn Fn(u64)) -> Result<(), Fault> {
        let mut group = Vec::<Change>::new();
        let mut imported_bytes = 0;
        let mut page_bytes = 0;
        visit_changes(self.bolt, self.contents.compacted, &mut |change| {
            imported_bytes += change.bytes();
            if group.last().is_none_or(|last| last.page != change.page) {
                page_bytes += change.page_bytes;
            }
            group.push(change);
            if group.len() == KEYS_MAX || page_bytes >= GROUP_BYTES {
                self.write_group(&mut group)?;
                page_bytes = 0;
                progress(imported_bytes);
            }
            Ok(())
        })?;
        self.write_group(&mut group)?;
        self.wait_for_write()
    }

    /// Returns when all groups so far are written.
    fn wait_for_write(&mut self) -> Result<(), Fault> {
        if let Some(thread) = self.write_thread.take() {
            self.spare_batch = thread.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        }
        Ok(())
    }

    /// Converts the changes of `group` into a batch, and starts a thread that writes the batch.
    /// `group` is empty afterwards.
    fn write_group(&mut self, group: &mut Vec<Change>) -> Result<(), Fault> {
        let store = self.store;
        // A change that overwrites or deletes a key must look up the previous version, so all
        // earlier groups must be in the store by then.
        let ending_changes = group.iter().filter(|it| it.ends_a_version());
        let keys_to_look_up: Vec<_> = ending_changes.map(|it| it.kv.key.clone()).collect();
        let has_lookups = !keys_to_look_up.is_empty();
        if has_lookups {
            self.wait_for_write()?;
        }
        let fetched = store.prefetch(keys_to_look_up)?;
        let rows = store.newest().with_prefetched(&fetched);
        let mut overlay = Overlay::new(&rows);
        for change in group.drain(..) {
            if !has_lookups {
                // No change of the group reads an earlier one, so the overlay need not grow.
                overlay = Overlay::new(&rows);
            }
            self.import_change(&mut overlay, change)?;
        }
        self.start_write()
    }

    /// Applies one change, and adds its mutations to the batch.
    fn import_change(
        &mut self,
        overlay: &mut Overlay<'_, Rows<'_>>,
        change: Change,
    ) -> Result<(), Fault> {
        // A compaction at a revision keeps the events of that revision, but not the versions that
        // they have ended. So this test includes `events_from`, and those in `add_to_batch` do not.
        let is_ended_version_compacted = change.at.main <= self.events_from;
        for mutation in self.apply_change(overlay, change)? {
            self.add_to_batch(&mutation);
        }
        if is_ended_version_compacted {
            // Every version that has ended so far counts as compacted.
            self.totals.forget(self.totals.dead);
        }
        Ok(())
    }

    /// Waits for the previous write, and then starts a thread that writes the current batch.
    fn start_write(&mut self) -> Result<(), Fault> {
        let store = self.store;
        self.wait_for_write()?;
        let empty_batch = std::mem::take(&mut self.spare_batch);
        let mut batch = std::mem::replace(&mut self.batch, empty_batch);
        let thread = Builder::new().spawn_scoped(self.threads, move || {
            // `Batch::sort` would make the write cheaper for unordered rows. It is not called,
            // because the rows already ascend in every column that is keyed by revision.
            store.engine().write(&batch)?;
            batch.clear();
            Ok(batch)
        });
        let refused =
            |error| Fault::system(format!("cannot start a thread: {error}; raise the limit"));
        self.write_thread = Some(thread.map_err(refused)?);
        Ok(())
    }

    /// Applies one change to `overlay` and to the totals, and returns its mutations.
    fn apply_change(
        &mut self,
        overlay: &mut Overlay<'_, Rows<'_>>,
        change: Change,
    ) -> Result<Vec<Mutation>, Fault> {
        // A change that creates a key needs no lookup. If the key wrongly exists already, `finish`
        // detects that from the number of live keys.
        let old = if change.ends_a_version() { overlay.live(&change.kv.key)? } else { None };
        // Up to the compacted revision, etcd may have removed the key's earlier versions.
        if change.at.main > self.contents.compacted && !follows(&change, old.as_ref()) {
            let main = change.at.main;
            let what = format!("revision {main} does not follow the last version of its key");
            return Err(self.bolt.damaged_at(change.page, what));
        }
        let Change { at, is_delete, kv, .. } = change;
        let DeadTotals { rows: dead_rows, bytes: dead_bytes } = self.totals.dead;
        let mut writer = Writer::starting_at(overlay, &mut self.totals, at);
        match old {
            Some(old) if is_delete => writer.remove(kv.key, old),
            // etcd keeps a delete at the compacted revision, but not the version that was deleted.
            // So only the event is written.
            None if is_delete => {
                let event =
                    LoggedEvent { at, key: kv.key, is_delete, dead_rows, dead_bytes, ended: None };
                return Ok(vec![Mutation::LogEvent(event)]);
            }
            old => writer.set(kv.key, old, |at| {
                Version::encode(kv.create_revision, at, kv.version, &kv.value, kv.lease)
            })?,
        }
        Ok(writer.finish().mutations)
    }

    /// Adds a mutation to the batch, unless it concerns compacted history or a missing lease.
    fn add_to_batch(&mut self, mutation: &Mutation) {
        match mutation {
            Mutation::LogEvent(event) if event.at.main < self.events_from => {
                // The event is not kept, so the version that it replaced is not needed either. If
                // that version's value is large, it lies apart in its own row, which is deleted.
                if let Some(ended) = event.ended.as_ref().filter(|it| it.fields().apart.is_some()) {
                    self.batch.delete(Column::Values, &[&encode_position(ended.modified)]);
                }
            }
            // The record that a key was created or deleted is history too.
            Mutation::LogBirth { at, .. } if at.main < self.events_from => {}
            // As in etcd, a key whose lease is gone stays, and is attached to nothing.
            Mutation::Attach { lease, .. } | Mutation::Detach { lease, .. }
                if !self.contents.leases.contains(*lease) => {}
            _ => self.batch.add(mutation),
        }
    }

    /// Counts the live keys, and writes the leases, the users and the store's state.
    fn finish(mut self, compacted: i64) -> Result<(), Fault> {
        let Contents { revision, leases, auth, .. } = self.contents;
        let engine = self.store.engine();
        let stored_keys = counts::write_chunks(engine)?;
        if stored_keys != self.totals.live_rows {
            return Err(self.bolt.damaged("a key is created twice, without a delete in between"));
        }
        for (id, ttl) in leases.iter() {
            // `left` is the remaining time at the lease's last checkpoint, or 0 without one.
            self.batch.add(&match leases.left(id) {
                0 => Mutation::SetLease { id, ttl },
                left => Mutation::SetLeaseLeft { id, ttl, left },
            });
        }
        for row in auth {
            self.batch.add(&Mutation::Auth(Box::new(row.clone())));
        }
        if !auth.is_empty() {
            self.batch.add(&Mutation::SetLevel(LEVEL_AUTH));
        }
        let machine =
            Machine { revision: *revision, compacted, totals: self.totals, ..Machine::default() };
        self.batch.set_state(&machine, Applied::default());
        engine.write(&self.batch)
    }
}

/// Whether `change` can come after `old`, the live version of its key.
fn follows(change: &Change, old: Option<&Version>) -> bool {
    match old.map(Version::fields) {
        None => !change.ends_a_version(),
        Some(_) if change.is_delete => true,
        Some(old) => {
            old.create == change.kv.create_revision && old.version + 1 == change.kv.version
        }
    }
}
