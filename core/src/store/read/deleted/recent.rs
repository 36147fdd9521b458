//! A cursor on the column `history` for a read at a recent position (main revision and sub
//! revision), such as a range inside a transaction.
//!
//! The read needs only the versions that were overwritten or deleted since that position. Two
//! columns can supply them. `history` is in key order, and also contains all older versions in the
//! range. `events` is in revision order, and also contains the recent changes of all other keys. It
//! is not known in advance which column has fewer rows to read.
//!
//! The cursor therefore begins on `history`. After 32 *moves* (advances or seeks), and whenever the
//! number of moves has quadrupled, it tries to read all events since the position, within a budget
//! that is proportional to the moves. If the budget suffices, it builds the remaining rows from the
//! events, and stops reading `history`.

use metastore_domain::{Fault, KeyRange, Order, Revision};

use crate::store::codec::{self, POSITION_LEN, encode_position};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// The number of moves on `history` before the first try to switch to `events`.
const MOVES_AT_FIRST_TRY: i64 = 32;
/// The number of moves grows by this factor from one try to the next.
const MOVES_GROWTH_PER_TRY: i64 = 4;
/// Events that a try may read for each move so far. An event is cheaper than a move.
const EVENTS_PER_MOVE: i64 = 2;
/// A try is abandoned if the rows that it has built take more memory than this.
const ROWS_BYTES_MAX: usize = 1 << 20;

/// A row of `history`. Its key is the escaped user key and the position of the change that ended
/// the version. Its value is the position of the change that wrote the version.
type Row = (Vec<u8>, [u8; POSITION_LEN]);

/// A cursor over the rows of `history` for the keys of `range`. It may leave out versions that
/// ended before `read_position`, or after `newest_revision`. It seeks only forward.
pub(in crate::store::read) fn history<'r>(
    reads: &'r dyn Reads,
    order: Order,
    range: &KeyRange,
    read_position: Revision,
    newest_revision: i64,
) -> Result<Box<dyn Cursor + 'r>, Fault> {
    let from = codec::escape_key_start(range.start());
    let to = range.end().map(|key| codec::escape_key_start(key));
    let source =
        RowSource::History(reads.cursor_in(order, Column::History, &from, to.as_deref())?);
    let range = range.clone();
    Ok(Box::new(RecentHistory {
        reads,
        order,
        range,
        read_position,
        newest_revision,
        source,
        moves: 0,
        moves_at_next_try: MOVES_AT_FIRST_TRY,
    }))
}

struct RecentHistory<'r> {
    reads: &'r dyn Reads,
    order: Order,
    range: KeyRange,
    read_position: Revision,
    newest_revision: i64,
    source: RowSource<'r>,
    moves: i64,
    moves_at_next_try: i64,
}

enum RowSource<'r> {
    History(Box<dyn Cursor + 'r>),
    /// The remaining rows, built from `events`. They are in reverse order: the next row is last.
    Events(Vec<Row>),
}

impl RecentHistory<'_> {
    /// Counts a move on `history`. If a try is due and the events are few enough, switches to them.
    fn count_move(&mut self) -> Result<(), Fault> {
        self.moves += 1;
        if self.moves != self.moves_at_next_try {
            return Ok(());
        }
        self.moves_at_next_try *= MOVES_GROWTH_PER_TRY;
        let Some((current, _)) = self.row() else { return Ok(()) };
        let Some(mut rows) = self.rows_from_events(EVENTS_PER_MOVE * self.moves)? else {
            return Ok(());
        };
        // The cursor has passed the rows before its current row.
        rows.retain(|(key, _)| !self.order.is_before(key, current));
        rows.sort_unstable();
        if self.order == Order::Ascending {
            rows.reverse();
        }
        self.source = RowSource::Events(rows);
        Ok(())
    }

    /// Builds the range's rows of `history` from the events since `read_position`. Returns `None`
    /// if there are more than `events_max` events, or if the rows take too much memory.
    fn rows_from_events(&self, events_max: i64) -> Result<Option<Vec<Row>>, Fault> {
        // Each revision has at least one event.
        if self.newest_revision - self.read_position.main > events_max {
            return Ok(None);
        }
        let from = encode_position(self.read_position);
        let to = encode_position(Revision::start_of(self.newest_revision + 1));
        let mut events = self.reads.cursor(Column::Events, &from, Some(&to))?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut events_left = events_max;
        while let Some((at, row)) = events.row() {
            if events_left == 0 || bytes > ROWS_BYTES_MAX {
                return Ok(None);
            }
            events_left -= 1;
            let damaged = || codec::damaged_row(Column::Events, at);
            let event = codec::decode_event(at, row).ok_or_else(damaged)?;
            // An event that creates its key ends no version.
            let ends_version = !event.ended.is_empty();
            if ends_version && self.range.contains(event.key) {
                // An encoded version begins with the position of the change that wrote it.
                let written_at = *event.ended.first_chunk().ok_or_else(damaged)?;
                let mut key = codec::escape_key(event.key);
                key.extend_from_slice(at);
                bytes += size_of::<Row>() + key.len();
                rows.push((key, written_at));
            }
            events.advance()?;
        }
        Ok(Some(rows))
    }
}

impl Cursor for RecentHistory<'_> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        match &self.source {
            RowSource::History(cursor) => cursor.row(),
            RowSource::Events(rows) => {
                rows.last().map(|(key, written_at)| (&key[..], &written_at[..]))
            }
        }
    }

    fn advance(&mut self) -> Result<(), Fault> {
        match &mut self.source {
            RowSource::History(cursor) => {
                cursor.advance()?;
                self.count_move()
            }
            RowSource::Events(rows) => {
                rows.pop();
                Ok(())
            }
        }
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        match &mut self.source {
            RowSource::History(cursor) => {
                cursor.seek(key)?;
                self.count_move()
            }
            RowSource::Events(rows) => {
                // The rows before `key` are at the end of the list.
                rows.truncate(rows.partition_point(|(row, _)| !self.order.is_before(row, key)));
                Ok(())
            }
        }
    }
}
