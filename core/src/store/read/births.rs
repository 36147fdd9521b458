//! Counts the keys that were created or deleted between two revisions.
//!
//! The column `births` contains a row for each creation and each deletion of a key, in revision
//! order. The row's key is the position of the change (main revision and sub revision). Its value
//! is the byte 1 for a creation or 0 for a deletion, followed by the user's key. With these rows,
//! the number of keys at one revision can be derived from the number at a nearby revision.

use std::ops::Range;

use metastore_domain::{Fault, KeyRange, Revision};

use crate::store::codec::{self, CREATED, DELETED, encode_position};
use crate::store::columns::Column;
use crate::store::engine::Reads;

/// Returns the creations minus the deletions of keys in `range`, from the position `from` to the
/// end of the revision `until`. Returns `None` if more than `rows_max` rows would have to be read.
pub(super) fn net_created_from(
    reads: &dyn Reads,
    range: &KeyRange,
    from: Revision,
    until: i64,
    rows_max: i64,
) -> Result<Option<i64>, Fault> {
    if from.main > until {
        return Ok(Some(0));
    }
    let from = encode_position(from);
    let to = encode_position(Revision::start_of(until + 1));
    let mut net_created = 0;
    let mut rows_left = rows_max;
    let mut cursor = reads.cursor(Column::Births, &from, Some(&to))?;
    while let Some((at, row)) = cursor.row() {
        if rows_left == 0 {
            return Ok(None);
        }
        rows_left -= 1;
        let damaged = || codec::damaged_row(Column::Births, at);
        let (kind, key) = row.split_first().ok_or_else(damaged)?;
        let change = match *kind {
            CREATED => 1,
            DELETED => -1,
            _ => return Err(damaged()),
        };
        if range.contains(key) {
            net_created += change;
        }
        cursor.advance()?;
    }
    Ok(Some(net_created))
}

/// Returns the creations minus the deletions of keys in `range`, after the revision `after` and up
/// to the revision `until`.
pub(super) fn net_created_between(
    reads: &dyn Reads,
    range: &KeyRange,
    after: i64,
    until: i64,
) -> Result<i64, Fault> {
    let net_created =
        net_created_from(reads, range, Revision::start_of(after + 1), until, i64::MAX)?;
    // Without a limit on the rows, the result is never `None`.
    Ok(net_created.unwrap_or_default())
}

/// Counts the keys that were deleted in these revisions.
///
/// A malformed row is not counted, and is not reported as damage. That is harmless because the
/// result only feeds the metric of compacted keys, and the rows are about to be dropped. In
/// contrast, [`net_created_from`] must fail on such a row, because clients receive its result.
pub(in crate::store) fn count_deletes(
    reads: &dyn Reads,
    revisions: Range<i64>,
) -> Result<u64, Fault> {
    if revisions.is_empty() {
        return Ok(0);
    }
    let [from, to] = [revisions.start, revisions.end].map(Revision::start_of).map(encode_position);
    // Unlike `cursor`, `scan` adds nothing to the cache.
    let mut cursor = reads.scan(Column::Births, &from, Some(&to))?;
    let mut count = 0;
    while let Some((_, row)) = cursor.row() {
        let is_delete = row.first() == Some(&DELETED);
        if is_delete {
            count += 1;
        }
        cursor.advance()?;
    }
    Ok(count)
}
