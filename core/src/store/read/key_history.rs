//! Looks up changes that are not compacted: the history of one key, and the keys that particular
//! revisions have changed.

use bytes::Bytes;
use metastore_domain::{Fault, Order, Revision, Version, View};

use super::rows::Rows;
use crate::store::codec::{self, encode_position};
use crate::store::columns::Column;

/// How many events [`last_written_keys`] searches for a put.
const SEARCHED_EVENTS_MAX: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyChange {
    /// The version that a put wrote. A large value is stored separately, and is not included.
    Put(Version),
    Delete {
        revision: i64,
    },
}

/// The newest `most` changes of `key`, newest first.
pub fn key_history(rows: &Rows<'_>, key: &[u8], most: usize) -> Result<Vec<KeyChange>, Fault> {
    let mut changes = Vec::new();
    if let Some(live) = rows.live(key)? {
        changes.push(KeyChange::Put(live));
    }

    let state = rows.state()?;
    // The column `history` has a row for each change that overwrote or deleted a version of the
    // key. The version itself is in that change's row of `events`.
    let escaped = codec::escape_key(key);
    let row_key_at =
        |revision| [&escaped[..], &encode_position(Revision::start_of(revision))].concat();
    let from = row_key_at(state.compacted + 1);
    let to = row_key_at(state.revision + 1);
    let mut cursor =
        rows.reads().cursor_in(Order::Descending, Column::History, &from, Some(&to))?;
    while let Some((row_key, _)) = cursor.row()
        && changes.len() < most
    {
        let damaged = || codec::damaged_row(Column::History, row_key);
        let (_, ended_at) = codec::split_history_key(row_key).ok_or_else(damaged)?;
        let position = encode_position(ended_at);
        let row = rows.reads().get(Column::Events, &position)?.ok_or_else(damaged)?;
        let event = codec::decode_event(&position, &row).ok_or_else(damaged)?;
        if event.is_delete {
            changes.push(KeyChange::Delete { revision: event.at.main });
        }
        if let Some(replaced_version) = event.ended()? {
            changes.push(KeyChange::Put(replaced_version));
        }
        cursor.advance()?;
    }
    // A delete adds two changes, so there may be one too many.
    changes.truncate(most);
    Ok(changes)
}

/// Returns the key of the newest event. If that event is a delete, the key of the newest put
/// follows, provided that there is a put among the newest 1,000 events. A standby compares these
/// keys with its source, to verify that both have the same history.
pub fn last_written_keys(rows: &Rows<'_>) -> Result<Vec<Bytes>, Fault> {
    let to = encode_position(Revision::start_of(rows.state()?.revision + 1));
    let mut events = rows.reads().cursor_in(Order::Descending, Column::Events, &[], Some(&to))?;
    let mut keys = Vec::new();
    for _ in 0..SEARCHED_EVENTS_MAX {
        let Some((at, row)) = events.row() else { break };
        let event = codec::decode_event(at, row);
        let event = event.ok_or_else(|| codec::damaged_row(Column::Events, at))?;
        if !event.is_delete {
            keys.push(Bytes::copy_from_slice(event.key));
            break;
        }
        let is_newest_event = keys.is_empty();
        if is_newest_event {
            keys.push(Bytes::copy_from_slice(event.key));
        }
        events.advance()?;
    }
    Ok(keys)
}

/// Returns the first key that `revision` changed. Returns `None` if the revision is compacted, or
/// if the change deleted a key with a lease, because the lease may have expired without any
/// client's request.
pub fn key_written_at(rows: &Rows<'_>, revision: i64) -> Result<Option<Bytes>, Fault> {
    let [from, to] = [revision, revision + 1].map(|it| encode_position(Revision::start_of(it)));
    let events = rows.reads().cursor_in(Order::Ascending, Column::Events, &from, Some(&to))?;
    let Some((at, row)) = events.row() else { return Ok(None) };
    let event =
        codec::decode_event(at, row).ok_or_else(|| codec::damaged_row(Column::Events, at))?;
    let may_be_expiry = event.is_delete && event.ended()?.is_some_and(|it| it.fields().lease != 0);
    Ok((!may_be_expiry).then(|| Bytes::copy_from_slice(event.key)))
}
