//! How many keys began or ceased to exist between two revisions.
//!
//! The column `births` has a row for each key that was created and for each that was deleted, in
//! the order of revisions. With it a count of one revision becomes the count of another one nearby.

use std::ops::Range;

use metastore_domain::{Fault, KeyRange, Revision};

use crate::store::codec::{self, encode_position};
use crate::store::columns::Column;
use crate::store::engine::Reads;

/// Keys of `range` that were created from the position `from` to the end of the revision `until`,
/// minus those that were deleted. `None` when more than `rows_max` rows would have to be read.
pub(super) fn born_from(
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
    let mut born = 0;
    let mut rows_left = rows_max;
    let mut cursor = reads.cursor(Column::Births, &from, Some(&to))?;
    while let Some((at, row)) = cursor.row() {
        if rows_left == 0 {
            return Ok(None);
        }
        rows_left -= 1;
        let damaged = || codec::damaged_row(Column::Births, at);
        let (kind, key) = row.split_first().ok_or_else(damaged)?;
        let change = match kind {
            1 => 1,
            0 => -1,
            _ => return Err(damaged()),
        };
        if range.contains(key) {
            born += change;
        }
        cursor.advance()?;
    }
    Ok(Some(born))
}

/// Keys of `range` that were created after the revision `after` and up to `until`, minus those that
/// were deleted.
pub(super) fn born_between(
    reads: &dyn Reads,
    range: &KeyRange,
    after: i64,
    until: i64,
) -> Result<i64, Fault> {
    let born = born_from(reads, range, Revision::start_of(after + 1), until, i64::MAX)?;
    Ok(born.unwrap_or_default())
}

/// The number of keys that were deleted in these revisions.
pub(in crate::store) fn deletes(reads: &dyn Reads, revisions: Range<i64>) -> Result<u64, Fault> {
    if revisions.is_empty() {
        return Ok(0);
    }
    let [from, to] = [revisions.start, revisions.end].map(Revision::start_of).map(encode_position);
    let mut cursor = reads.scan(Column::Births, &from, Some(&to))?;
    let mut count = 0;
    while let Some((_, row)) = cursor.row() {
        let is_delete = row.first() == Some(&0);
        if is_delete {
            count += 1;
        }
        cursor.advance()?;
    }
    Ok(count)
}
