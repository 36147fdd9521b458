//! Cursors on `latest` or `lease_keys` that leave out the gaps.
//!
//! One step of a RocksDB iterator passes any number of tombstones, and only its bound stops it. So
//! each piece of a range between two gaps gets an iterator of its own.

use bytes::Bytes;
use metastore_domain::kv::key::successor;
use metastore_domain::{Fault, KeyRange, Order};

use super::gaps::Gaps;
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};
use crate::store::state::StateRow;

/// The live keys. With `gaps`, `reads` must be a snapshot, or belong to the thread that writes.
#[derive(Clone, Copy)]
pub(in crate::store::read) struct Live<'r> {
    pub reads: &'r dyn Reads,
    pub column: Column,
    pub gaps: Option<&'r Gaps>,
}

impl<'r> Live<'r> {
    /// A cursor over the rows of `range`, which is not a single key.
    pub(in crate::store::read) fn cursor(
        self,
        order: Order,
        range: &KeyRange,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let Self { reads, gaps, .. } = self;
        // Most ranges have no gap at any revision, and need not read which revision this is.
        let Some(gaps) = gaps.filter(|gaps| gaps.first(order, range, i64::MAX).is_some()) else {
            return self.open(order, range);
        };
        let revision = StateRow::read(reads)?.revision;
        let mut pieces = Pieces {
            live: self,
            gaps,
            revision,
            order,
            range: range.clone(),
            piece: None,
            lowest: None,
            rest: Some(range.clone()),
        };
        pieces.find_row()?;
        Ok(Box::new(pieces))
    }

    fn open(self, order: Order, range: &KeyRange) -> Result<Box<dyn Cursor + 'r>, Fault> {
        self.reads.cursor_in(order, self.column, range.start(), range.end().map(AsRef::as_ref))
    }
}

struct Pieces<'r> {
    live: Live<'r>,
    gaps: &'r Gaps,
    /// The newest revision of `live`.
    revision: i64,
    order: Order,
    range: KeyRange,
    piece: Option<Box<dyn Cursor + 'r>>,
    /// In descending order, the row that follows those of `piece`.
    lowest: Option<Box<dyn Cursor + 'r>>,
    /// The part of `range` that comes after `piece` and its gap.
    rest: Option<KeyRange>,
}

impl Pieces<'_> {
    /// Opens pieces until one has a row.
    fn find_row(&mut self) -> Result<(), Fault> {
        while self.row().is_none()
            && let Some(rest) = self.rest.take()
        {
            let (piece, rest) = match self.gaps.first(self.order, &rest, self.revision) {
                None => (Some(rest), None),
                Some(gap) => {
                    let lower = below(&rest, gap.start());
                    let upper = gap.end().and_then(|end| from(&rest, end));
                    if self.order == Order::Ascending { (lower, upper) } else { (upper, lower) }
                }
            };
            self.rest = rest;
            self.piece = None;
            if let Some(piece) = piece {
                self.begin(&piece)?;
            }
        }
        Ok(())
    }

    /// Backwards, RocksDB reads one row ahead, past all rows under a range tombstone and whatever
    /// its bound is. So the lowest row of a descending piece comes from a forward cursor.
    fn begin(&mut self, piece: &KeyRange) -> Result<(), Fault> {
        let forward = self.live.open(Order::Ascending, piece)?;
        if self.order == Order::Ascending {
            self.piece = Some(forward);
        } else if let Some(next) = forward.row().map(|(lowest, _)| successor(lowest)) {
            let above = from(piece, &next);
            self.piece = above.map(|it| self.live.open(Order::Descending, &it)).transpose()?;
            self.lowest = Some(forward);
        }
        Ok(())
    }
}

/// The part of `range` below `key`, unless it is empty.
fn below(range: &KeyRange, key: &Bytes) -> Option<KeyRange> {
    let end = range.end().map_or(key, |end| end.min(key));
    Some(KeyRange::between(range.start().clone(), Some(end.clone()))).filter(|it| !it.is_empty())
}

/// The part of `range` from `key` on, unless it is empty.
fn from(range: &KeyRange, key: &Bytes) -> Option<KeyRange> {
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
        self.find_row()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.piece = None;
        self.lowest = None;
        self.rest = match self.order {
            Order::Ascending => from(&self.range, &Bytes::copy_from_slice(key)),
            Order::Descending => below(&self.range, &successor(key)),
        };
        self.find_row()
    }
}
