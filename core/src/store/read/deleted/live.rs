//! Cursors on the columns `latest` and `lease_keys` that skip *gaps*: ranges that are known to
//! contain only the tombstones of deleted keys (`gaps.rs`).
//!
//! A single step of a RocksDB iterator passes any number of tombstones, and only the iterator's
//! bound stops it. So the range is divided into the *pieces* between its gaps, and each piece gets
//! an iterator of its own.

use bytes::Bytes;
use metastore_domain::kv::key::successor;
use metastore_domain::{Fault, KeyRange, Order};

use super::gaps::Gaps;
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};
use crate::store::state::StateRow;

/// Opens cursors on a column. If `gaps` is set, `reads` must be a RocksDB snapshot, or belong to
/// the thread that writes.
#[derive(Clone, Copy)]
pub(in crate::store::read) struct CursorSource<'r> {
    pub reads: &'r dyn Reads,
    pub column: Column,
    pub gaps: Option<&'r Gaps>,
}

impl<'r> CursorSource<'r> {
    /// Opens a cursor over the rows of `range`, which must not be a single key.
    pub(in crate::store::read) fn cursor(
        self,
        order: Order,
        range: &KeyRange,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let Self { reads, gaps, .. } = self;
        // Most ranges have no gap at any revision. They get a plain cursor, which saves reading the
        // revision of `reads`.
        let any_revision = i64::MAX;
        let Some(gaps) = gaps.filter(|gaps| gaps.first_gap(order, range, any_revision).is_some())
        else {
            return self.open(order, range);
        };
        let revision = StateRow::read(reads)?.revision;
        let mut pieces = Pieces {
            source: self,
            gaps,
            revision,
            order,
            range: range.clone(),
            piece: None,
            lowest: None,
            rest: Some(range.clone()),
        };
        pieces.move_to_row()?;
        Ok(Box::new(pieces))
    }

    fn open(self, order: Order, range: &KeyRange) -> Result<Box<dyn Cursor + 'r>, Fault> {
        self.reads.cursor_in(order, self.column, range.start(), range.end().map(AsRef::as_ref))
    }
}

/// A cursor that reads the pieces of a range one after the other.
struct Pieces<'r> {
    source: CursorSource<'r>,
    gaps: &'r Gaps,
    /// The newest revision of `source`.
    revision: i64,
    order: Order,
    range: KeyRange,
    piece: Option<Box<dyn Cursor + 'r>>,
    /// Only in descending order: a cursor on the lowest row of the current piece. That row is
    /// returned after the rows of `piece`, which excludes it (see [`Self::open_piece`]).
    lowest: Option<Box<dyn Cursor + 'r>>,
    /// The part of `range` that comes after `piece` and its gap.
    rest: Option<KeyRange>,
}

impl Pieces<'_> {
    /// Opens the following pieces until the cursor is on a row, or the range ends.
    fn move_to_row(&mut self) -> Result<(), Fault> {
        while self.row().is_none()
            && let Some(rest) = self.rest.take()
        {
            let (piece, after_gap) = match self.gaps.first_gap(self.order, &rest, self.revision) {
                None => (Some(rest), None),
                Some(gap) => {
                    let lower = part_below(&rest, gap.start());
                    let upper = gap.end().and_then(|end| part_from(&rest, end));
                    if self.order == Order::Ascending { (lower, upper) } else { (upper, lower) }
                }
            };
            self.rest = after_gap;
            self.piece = None;
            if let Some(piece) = piece {
                self.open_piece(&piece)?;
            }
        }
        Ok(())
    }

    /// Opens the cursors for `piece`.
    ///
    /// When RocksDB iterates backwards, it reads one row ahead. To do so it steps over all rows
    /// under a range tombstone, regardless of its bound. A descending cursor therefore excludes the
    /// lowest row of the piece, and that row is read with a forward cursor.
    fn open_piece(&mut self, piece: &KeyRange) -> Result<(), Fault> {
        let forward = self.source.open(Order::Ascending, piece)?;
        if self.order == Order::Ascending {
            self.piece = Some(forward);
        } else if let Some(next) = forward.row().map(|(lowest, _)| successor(lowest)) {
            let above = part_from(piece, &next);
            self.piece = above.map(|it| self.source.open(Order::Descending, &it)).transpose()?;
            self.lowest = Some(forward);
        }
        Ok(())
    }
}

/// The part of `range` below `key`, unless it is empty.
fn part_below(range: &KeyRange, key: &Bytes) -> Option<KeyRange> {
    let end = range.end().map_or(key, |end| end.min(key));
    Some(KeyRange::between(range.start().clone(), Some(end.clone()))).filter(|it| !it.is_empty())
}

/// The part of `range` from `key` on, unless it is empty.
fn part_from(range: &KeyRange, key: &Bytes) -> Option<KeyRange> {
    Some(range.starting_at(range.start().max(key).clone())).filter(|it| !it.is_empty())
}

impl Cursor for Pieces<'_> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.piece.as_ref().and_then(|it| it.row()).or_else(|| self.lowest.as_ref()?.row())
    }

    fn advance(&mut self) -> Result<(), Fault> {
        match self.piece.as_mut().filter(|piece| piece.row().is_some()) {
            Some(piece) => piece.advance()?,
            None => self.lowest = None,
        }
        self.move_to_row()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.piece = None;
        self.lowest = None;
        self.rest = match self.order {
            Order::Ascending => part_from(&self.range, &Bytes::copy_from_slice(key)),
            Order::Descending => part_below(&self.range, &successor(key)),
        };
        self.move_to_row()
    }
}
