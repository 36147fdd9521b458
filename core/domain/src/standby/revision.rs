//! Checks a revision of the source against the standby's keys, and writes it.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::command::{DeleteRange, KeyChange, Put, SourcePut, SourceRevision};
use crate::kv::key::successor;
use crate::kv::spans::Spans;
use crate::mvcc::{self, Writer};
use crate::{Fault, KeyRange, View};

/// Whether the source can have made `revision` of the keys in `view`. Then it changes at least one
/// key. This comes before the first write, because a write cannot be taken back.
pub(crate) fn follows(view: &impl View, revision: &SourceRevision) -> Result<bool, Fault> {
    if let [KeyChange::DeleteLeased { lease, count }] = revision.changes[..] {
        let (mut keys, _has_more) = view.lease_keys(lease, &[], 1)?;
        return match keys.pop() {
            Some(first) if count > 0 => Ok(view.live(&first)?.is_some()),
            Some(_) | None => Ok(false),
        };
    }

    // The revision of creation and the version of the keys that earlier changes have written.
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
                    None if value.is_some() && !key.is_empty() => (revision.number, 1),
                    None => return Ok(false),
                };
                if expected != (*create, *version) {
                    return Ok(false);
                }
                written.insert(key, Some(expected));
            }
            KeyChange::Delete { key } if live(key)?.is_some() => _ = written.insert(key, None),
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

/// Writes changes that [`follows`] has accepted, as the client's requests would be written.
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
