//! Checks and writes a revision that a standby has copied from the cluster that it follows (the
//! source).

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::command::{DeleteRange, KeyChange, Put, SourcePut, SourceRevision};
use crate::kv::key::successor;
use crate::kv::spans::Spans;
use crate::mvcc::{self, Writer};
use crate::{Fault, KeyRange, View};

/// Whether `revision` is a valid successor of the state in `view`: it changes at least one key, it
/// deletes only existing keys, and its puts have the expected create revision and version. The
/// whole revision is checked before the first write, because a write cannot be rolled back.
pub(crate) fn follows(view: &impl View, revision: &SourceRevision) -> Result<bool, Fault> {
    // A delete of the keys of a lease names no keys. It is valid if it deletes at least one.
    if let [KeyChange::DeleteLeased { lease, count }] = revision.changes[..] {
        let mut keys = view.lease_keys(lease, &[], 1)?.keys;
        return match keys.pop() {
            Some(first) if count > 0 => Ok(view.live(&first)?.is_some()),
            Some(_) | None => Ok(false),
        };
    }

    let mut dry_run = DryRun { view, written: BTreeMap::new(), deleted_ranges: Spans::default() };
    for change in &revision.changes {
        let is_valid = match change {
            KeyChange::Put(put) => dry_run.put(put, revision.number)?,
            KeyChange::Delete { key } => dry_run.delete(key)?,
            KeyChange::DeleteRange { first, last } => dry_run.delete_range(first, last)?,
            // This must be the only change of its revision, which is the case handled above.
            KeyChange::DeleteLeased { .. } => false,
        };
        if !is_valid {
            return Ok(false);
        }
    }
    Ok(!revision.changes.is_empty())
}

/// The numbers of a key that must be the same on the standby and at the source.
#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyNumbers {
    create: i64,
    version: i64,
}

/// The state in `view` together with the changes of a revision that have been checked so far. The
/// methods that apply a change return whether that change is valid.
struct DryRun<'r, V> {
    view: &'r V,
    /// The keys that were put, and with `None` those that were deleted individually.
    written: BTreeMap<&'r Bytes, Option<KeyNumbers>>,
    deleted_ranges: Spans,
}

impl<'r, V: View> DryRun<'r, V> {
    /// Returns `None` if the key does not exist.
    fn numbers_of(&self, key: &Bytes) -> Result<Option<KeyNumbers>, Fault> {
        if let Some(numbers) = self.written.get(key) {
            return Ok(*numbers);
        }
        if self.deleted_ranges.contains(key) {
            return Ok(None);
        }
        let Some(stored) = self.view.live(key)? else { return Ok(None) };
        let fields = stored.fields();
        Ok(Some(KeyNumbers { create: fields.create, version: fields.version }))
    }

    fn put(&mut self, put: &'r SourcePut, revision: i64) -> Result<bool, Fault> {
        let expected = match self.numbers_of(&put.key)? {
            Some(previous) => KeyNumbers { version: previous.version + 1, ..previous },
            // A put without a value keeps the old value, so it cannot create a key.
            None if put.value.is_none() => return Ok(false),
            None if put.key.is_empty() => return Ok(false),
            None => KeyNumbers { create: revision, version: 1 },
        };
        let at_source = KeyNumbers { create: put.create, version: put.version };
        if at_source != expected {
            return Ok(false);
        }
        self.written.insert(&put.key, Some(expected));
        Ok(true)
    }

    fn delete(&mut self, key: &'r Bytes) -> Result<bool, Fault> {
        if self.numbers_of(key)?.is_none() {
            return Ok(false);
        }
        self.written.insert(key, None);
        Ok(true)
    }

    /// A range must begin at an existing key, and contain no key that this revision has put.
    fn delete_range(&mut self, first: &'r Bytes, last: &'r Bytes) -> Result<bool, Fault> {
        if first > last || self.numbers_of(first)?.is_none() {
            return Ok(false);
        }
        let mut written_within = self.written.range::<&Bytes, _>(first..=last);
        if written_within.any(|(_key, numbers)| numbers.is_some()) {
            return Ok(false);
        }
        self.deleted_ranges.insert(first.clone(), successor(last));
        Ok(true)
    }
}

/// Writes changes that [`follows`] has accepted, with the same code that executes a client's puts
/// and deletes.
pub(crate) fn write<V: View>(
    writer: &mut Writer<'_, '_, V>,
    changes: Vec<KeyChange>,
) -> Result<(), Fault> {
    let delete = |writer: &mut Writer<'_, '_, V>, range| {
        mvcc::delete::range(writer, &DeleteRange { range, prev_kv: false }).map(drop)
    };
    changes.into_iter().try_for_each(|change| match change {
        KeyChange::Put(SourcePut { key, value, lease, .. }) => {
            let ignore_value = value.is_none();
            let value = value.unwrap_or_default();
            let put = Put { key, value, lease, prev_kv: false, ignore_value, ignore_lease: false };
            mvcc::put::write(writer, put).map(drop)
        }
        KeyChange::Delete { key } => delete(writer, KeyRange::single(key)),
        KeyChange::DeleteRange { first, last } => delete(writer, KeyRange::spanning(first, &last)),
        KeyChange::DeleteLeased { lease, count } => {
            let most = usize::try_from(count).unwrap_or(usize::MAX);
            mvcc::delete::of_lease(writer, lease, most).map(drop)
        }
    })
}
