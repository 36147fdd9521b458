//! A cursor on the column `history` for a read at a recent position (main revision and sub
//! revision), such as a range inside a transaction.
//!
//! The read needs only the versions that were overwritten or deleted since that position. Two
//! columns can supply them. `history` is in key order, and also contains all older versions in the
//! range. `events` is in revision order, and also contains the recent changes of all other keys. It
//! is not known in advance which column has fewer rows to read.
//!
//! The cursor therefore begins on `history`. After 32 moves, and whenever the number of moves has
//! quadrupled, it tries to read all events since the position, within a budget that is proportional
//! to the moves. If the budget suffices, it builds the remaining rows from the events, and stops
//! reading `history`.

use metastore_domain::{Fault, KeyRange, Order, Revision};

use crate::store::codec::{self, POSITION_LEN, encode_position};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// The number of moves on `history` before the first try to switch to `events`.
const FIRST_TRY: i64 = 32;
/// Events that a try may read for each move so far. An event is cheaper than a move.
const EVENTS_PER_MOVE: i64 = 2;
/// A try is abandoned if the rows that it has built take more memory than this.
const ROWS_BYTES_MAX: usize = 1 << 20;

/// A row of `history`. Its key is the escaped user key and the position of the change that ended
/// the version. Its value is the position of the change that wrote the version.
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
    /// The remaining rows, built from `events`. They are in reverse order: the next row is last.
    Events(Vec<Row>),
}

impl Recent<'_> {
    /// Counts a move on `history`. If a try is due and the events are few enough, switches to them.
    fn count_move(&mut self) -> Result<(), Fault> {
        self.moves += 1;
        if self.moves != self.next_try {
            return Ok(());
        }
        self.next_try *= 4;
        let Some((current, _)) = self.row() else { return Ok(()) };
        let Some(mut rows) = self.rows_from_events(EVENTS_PER_MOVE * self.moves)? else {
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

    /// Builds the range's rows of `history` from the events since the position `before`. Returns
    /// `None` if there are more than `most` events, or if the rows take too much memory.
    fn rows_from_events(&self, most: i64) -> Result<Option<Vec<Row>>, Fault> {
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
            KeySource::History(cursor) => cursor.advance().and_then(|()| self.count_move()),
            KeySource::Events(rows) => {
                rows.pop();
                Ok(())
            }
        }
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        match &mut self.source {
            KeySource::History(cursor) => cursor.seek(key).and_then(|()| self.count_move()),
            KeySource::Events(rows) => {
                rows.truncate(rows.partition_point(|(row, _)| !self.order.is_before(row, key)));
                Ok(())
            }
        }
    }
}
