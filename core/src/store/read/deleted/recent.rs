//! A cursor on `history` for a read at a recent position, as the ranges of a transaction are.
//!
//! Such a read needs only the versions that ended since that position. `history` has them among all
//! that ever ended in the range; `events` has them among all changes of other keys since then.
//! It is not known in advance which column has fewer rows to read. So the cursor begins on
//! `history`. Whenever its number of moves has quadrupled, it reads a proportional number of
//! events, and switches to them if no further event follows.

use metastore_domain::{Fault, KeyRange, Order, Revision};

use crate::store::codec::{self, POSITION_LEN, encode_position};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// Moves on `history` before the first try.
const FIRST_TRY: i64 = 32;
/// Events that a try may read for each move so far. An event is cheaper than a move.
const EVENTS_PER_MOVE: i64 = 2;
/// A try fails when the rows that it has made take more memory.
const ROWS_BYTES_MAX: usize = 1 << 20;

/// A row of `history`.
type Row = (Vec<u8>, [u8; POSITION_LEN]);

/// A cursor over the rows of `history` for the keys of `range`. It may leave out versions that
/// ended before the position `before`, or after the revision `newest`. It seeks only forward.
pub(in crate::store::read) fn history<'r>(
    reads: &'r dyn Reads,
    order: Order,
    range: &KeyRange,
    before: Revision,
    newest: i64,
) -> Result<Box<dyn Cursor + 'r>, Fault> {
    let from = codec::escape_key_start(range.start());
    let to = range.end().map(|key| codec::escape_key_start(key));
    let source =
        KeySource::History(reads.cursor_in(order, Column::History, &from, to.as_deref())?);
    let range = range.clone();
    Ok(Box::new(Recent {
        reads,
        order,
        range,
        before,
        newest,
        source,
        moves: 0,
        next_try: FIRST_TRY,
    }))
}

struct Recent<'r> {
    reads: &'r dyn Reads,
    order: Order,
    range: KeyRange,
    before: Revision,
    newest: i64,
    source: KeySource<'r>,
    moves: i64,
    next_try: i64,
}

enum KeySource<'r> {
    History(Box<dyn Cursor + 'r>),
    /// The rows that are left, the next one last.
    Events(Vec<Row>),
}

impl Recent<'_> {
    /// Counts a move on `history`, and goes over to `events` if it is time and they are few.
    fn moved(&mut self) -> Result<(), Fault> {
        self.moves += 1;
        if self.moves != self.next_try {
            return Ok(());
        }
        self.next_try *= 4;
        let Some((current, _)) = self.row() else { return Ok(()) };
        let Some(mut rows) = self.rows_of_events(EVENTS_PER_MOVE * self.moves)? else {
            return Ok(());
        };
        rows.retain(|(key, _)| !self.order.is_before(key, current));
        rows.sort_unstable();
        if self.order == Order::Ascending {
            rows.reverse();
        }
        self.source = KeySource::Events(rows);
        Ok(())
    }

    /// The rows of `history` that the changes since the position have written for the range. `None`
    /// if there are more than `most` changes, or the rows take too much memory.
    fn rows_of_events(&self, most: i64) -> Result<Option<Vec<Row>>, Fault> {
        // Each revision has at least one event.
        if self.newest - self.before.main > most {
            return Ok(None);
        }
        let from = encode_position(self.before);
        let to = encode_position(Revision::start_of(self.newest + 1));
        let mut events = self.reads.cursor(Column::Events, &from, Some(&to))?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut left = most;
        while let Some((at, row)) = events.row() {
            if left == 0 || bytes > ROWS_BYTES_MAX {
                return Ok(None);
            }
            left -= 1;
            let damaged = || codec::damaged_row(Column::Events, at);
            let event = codec::decode_event(at, row).ok_or_else(damaged)?;
            if !event.ended.is_empty() && self.range.contains(event.key) {
                let made_at = *event.ended.first_chunk().ok_or_else(damaged)?;
                let mut key = codec::escape_key(event.key);
                key.extend_from_slice(at);
                bytes += size_of::<Row>() + key.len();
                rows.push((key, made_at));
            }
            events.advance()?;
        }
        Ok(Some(rows))
    }
}

impl Cursor for Recent<'_> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        match &self.source {
            KeySource::History(cursor) => cursor.row(),
            KeySource::Events(rows) => rows.last().map(|(key, made_at)| (&key[..], &made_at[..])),
        }
    }

    fn advance(&mut self) -> Result<(), Fault> {
        match &mut self.source {
            KeySource::History(cursor) => cursor.advance().and_then(|()| self.moved()),
            KeySource::Events(rows) => {
                rows.pop();
                Ok(())
            }
        }
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        match &mut self.source {
            KeySource::History(cursor) => cursor.seek(key).and_then(|()| self.moved()),
            KeySource::Events(rows) => {
                rows.truncate(rows.partition_point(|(row, _)| !self.order.is_before(row, key)));
                Ok(())
            }
        }
    }
}
