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
    if let [KeyChange::DeleteLeased { lease, count }] = revision.changes[..] {
        let (mut keys, _has_more) = view.lease_keys(lease, &[], 1)?;
        return match keys.pop() {
            Some(first) if count > 0 => Ok(view.live(&first)?.is_some()),
            Some(_) | None => Ok(false),
        };
    }

    // The effect of the earlier changes of this revision: (create revision, version) for a key that
    // was put, and `None` for a key that was deleted.
    let mut written = BTreeMap::new();
    let mut removed = Spans::default();
    for change in &revision.changes {
        let live = |key: &Bytes| match written.get(key) {
            Some(numbers) => Ok(*numbers),
            None if removed.contains(key) => Ok(None),
            None => {
                view.live(key).map(|row| row.map(|row| (row.fields().create, row.fields().version)))
            }
        };
        match change {
            KeyChange::Put(SourcePut { key, value, create, version, .. }) => {
                let expected = match live(key)? {
                    Some((create, version)) => (create, version + 1),
                    // A put without a value keeps the old value, so it cannot create a key.
                    None if value.is_some() && !key.is_empty() => (revision.number, 1),
                    None => return Ok(false),
                };
                if expected != (*create, *version) {
                    return Ok(false);
                }
                written.insert(key, Some(expected));
            }
            KeyChange::Delete { key } if live(key)?.is_some() => _ = written.insert(key, None),
            // A range must begin at an existing key, and contain no key that this revision has put.
            KeyChange::DeleteRange { first, last }
                if first <= last
                    && live(first)?.is_some()
                    && !written.range::<&Bytes, _>(first..=last).any(|(_, put)| put.is_some()) =>
            {
                removed.insert(first.clone(), successor(last));
            }
            _ => return Ok(false),
        }
    }
    Ok(!revision.changes.is_empty())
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
