//! Finds and removes the rows of a large change that was not finished.
//!
//! A change that is too large for memory, such as a long delete, writes some of its rows early,
//! with the next revision, before it becomes visible (`store/mod.rs`). These *early rows* are
//! correct only if the store applies the same log entry next. A snapshot may contain them, and so
//! may the files of a member that applied the entry before its own log was synced.

use std::collections::BTreeSet;

use bytes::Bytes;
use metastore_domain::{Fault, Mutation, Order, Revision, View};

use crate::store::batch::Batch;
use crate::store::codec::{self, EventRow, encode_position};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};
use crate::store::state::StateRow;
use crate::store::store::Store;

/// The approximate size of one write.
const BATCH_BYTES: usize = 4 << 20;

/// Whether the rows contain the early part of a large change.
pub fn has_unfinished_change(reads: &dyn Reads) -> Result<bool, Fault> {
    let next = encode_position(Revision::start_of(StateRow::read(reads)?.revision + 1));
    Ok(reads.cursor(Column::Events, &next, None)?.row().is_some())
}

pub(super) fn early_events_newest_first(reads: &dyn Reads) -> Result<Box<dyn Cursor + '_>, Fault> {
    let from = encode_position(Revision::start_of(StateRow::read(reads)?.revision + 1));
    reads.cursor_in(Order::Descending, Column::Events, &from, None)
}

/// Undoes the early part of a large change in a store that no replica has open. Returns the number
/// of events that were removed. The result is durable after a flush.
///
/// The newest events are removed first. So a crash leaves the beginning of the change, which is
/// what a member expects if it applies the entry after all.
pub fn undo_unfinished_change(store: &Store) -> Result<u64, Fault> {
    let reads = store.engine().newest();
    let revision = StateRow::read(reads)?.revision;
    let mut cursor = early_events_newest_first(reads)?;
    let mut count = 0;
    while cursor.row().is_some() {
        let mut batch = Batch::default();
        let mut put_keys = BTreeSet::new();
        while let Some((row_key, row)) = cursor.row()
            && batch.encoded_bytes() < BATCH_BYTES
        {
            let event = codec::decode_event(row_key, row);
            let event = event.ok_or_else(|| codec::damaged_row(Column::Events, row_key))?;
            undo_event(&event, revision, &mut batch)?;
            if !event.is_delete {
                put_keys.insert(Bytes::copy_from_slice(event.key));
            }
            count += 1;
            cursor.advance()?;
        }
        detach_from_new_leases(store, &put_keys, &mut batch)?;
        store.engine().write(&batch)?;
    }
    Ok(count)
}

/// Adds to `batch` the writes that undo the early rows of one event. `revision` is the newest
/// finished revision.
fn undo_event(event: &EventRow<'_>, revision: i64, batch: &mut Batch) -> Result<(), Fault> {
    let position = encode_position(event.at);
    batch.delete(Column::Events, &[&position]);
    // `Births` has a row at this position if the event has created or deleted its key.
    batch.delete(Column::Births, &[&position]);
    // A put may have written a large value.
    if !event.is_delete {
        batch.delete(Column::Values, &[&position]);
    }
    // If the event has replaced or deleted a version, it has moved that version to the history.
    let Some(old_version) = event.ended()? else { return Ok(()) };
    batch.delete(Column::History, &[&codec::escape_key(event.key), &position]);
    let fields = old_version.fields();
    // A large value is stored apart from its row, and the event has listed it as garbage.
    if fields.apart.is_some() {
        batch.delete(Column::Garbage, &[&encode_position(old_version.modified)]);
    }
    // The event has detached the key from its lease. Attach it again, unless the unfinished change
    // itself wrote the version.
    if fields.lease != 0 && old_version.modified.main <= revision {
        let key = Bytes::copy_from_slice(event.key);
        batch.add(&Mutation::Attach { lease: fields.lease, key });
    }
    Ok(())
}

/// Detaches each of `put_keys` from every lease but that of its live version. An unfinished put may
/// have attached its key to a new lease. The put's event does not name that lease, so the keys of
/// all leases are searched.
fn detach_from_new_leases(
    store: &Store,
    put_keys: &BTreeSet<Bytes>,
    batch: &mut Batch,
) -> Result<(), Fault> {
    if put_keys.is_empty() {
        return Ok(());
    }
    let mut cursor = store.engine().newest().cursor(Column::LeaseKeys, &[], None)?;
    while let Some((row_key, _)) = cursor.row() {
        let damaged = || codec::damaged_row(Column::LeaseKeys, row_key);
        let (lease, key) = row_key.split_at_checked(size_of::<i64>()).ok_or_else(damaged)?;
        let lease = codec::decode_number(lease).ok_or_else(damaged)?;
        if put_keys.contains(key)
            && store.newest().live(key)?.is_none_or(|version| version.fields().lease != lease)
        {
            batch.delete(Column::LeaseKeys, &[row_key]);
        }
        cursor.advance()?;
    }
    Ok(())
}
