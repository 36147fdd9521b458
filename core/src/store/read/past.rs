//! Reads the keys of a range as they were before an older position P.
//!
//! A key had a version then if one of these is true:
//!
//! * its live version was written before P: the row is in `latest`;
//! * its live version is newer, or there is none. Then the first version of the key that ended at P
//!   or later counts, if it was written before P. `history` names the change that ended it, and the
//!   version itself is in `events`.
//!
//! Example, with P at the start of revision 7: key `a` was written at 3 and deleted at 9, key `b`
//! was written at 5 and is live. `history` has "a, ended at 9, made at 3", and `latest` has `b`.
//! Both count.
//!
//! Each column is in the order of keys, so the two are merged like sorted lists. Neither cursor
//! runs ahead to its next row that counts: that may be the end of the range, for each page again.

use std::ops::ControlFlow;

use metastore_domain::{Fault, KeyRange, Order, Revision};

use super::deleted::live::Live;
use super::deleted::recent;
use super::fetch::Fetcher;
use crate::store::codec::{self, POSITION_LEN, row_of_latest};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// Stepping over up to 8 rows costs less than a seek.
const STEPS_BEFORE_SEEK: usize = 8;
/// Stepping over up to 16 rows costs less than a new cursor.
const STEPS_BEFORE_CURSOR: usize = 16;

/// Passes the versions of `range` before the position `before` on to `fetcher`. `newest` is the
/// newest revision of the rows. The range is not a single key: that is read by itself.
pub(super) fn scan_before(
    live: Live<'_>,
    order: Order,
    range: &KeyRange,
    before: Revision,
    newest: i64,
    fetcher: &mut Fetcher<'_>,
) -> Result<(), Fault> {
    let mut latest = live.cursor(order, range)?;
    let mut history = History::new(live.reads, order, range, before, newest)?;
    let mut flow = ControlFlow::Continue(());
    while flow.is_continue() {
        let ended_key = history.key.as_deref();
        let is_next = |key: &[u8]| ended_key.is_none_or(|ended| !order.is_before(ended, key));
        if let Some((key, row)) = latest.row().filter(|(key, _)| is_next(key)) {
            let row = row_of_latest(key, row)?;
            if row.modified < before {
                flow = fetcher.add(row);
                if ended_key == Some(key) {
                    history.next_key()?;
                }
            }
            latest.advance()?;
        } else if let Some(key) = history.key.take() {
            if let Some(at) = history.ended_by()? {
                flow = fetcher.add_ended(&key, at);
            }
            history.next_key()?;
        } else {
            break;
        }
    }
    Ok(())
}

/// The positions of the changes that wrote a version and that ended it.
#[derive(Clone, Copy)]
pub(super) struct Lifetime {
    pub made_at: Revision,
    pub ended_at: Revision,
}

/// The keys that have rows in `history`, one after the other.
struct History<'r> {
    reads: &'r dyn Reads,
    cursor: Box<dyn Cursor + 'r>,
    order: Order,
    before: Revision,
    /// The newest visible revision. Rows of later revisions are ignored: a large delete writes them
    /// before it becomes visible.
    newest: i64,
    /// The current key; `None` behind the last one.
    key: Option<Vec<u8>>,
    /// The escaped form of the current key, with which its rows begin.
    escaped: Vec<u8>,
}

impl<'r> History<'r> {
    fn new(
        reads: &'r dyn Reads,
        order: Order,
        range: &KeyRange,
        before: Revision,
        newest: i64,
    ) -> Result<Self, Fault> {
        let cursor = recent::history(reads, order, range, before, newest)?;
        let mut history =
            Self { reads, cursor, order, before, newest, key: None, escaped: Vec::new() };
        history.read_key()?;
        Ok(history)
    }

    /// Passes the remaining rows of the current key.
    fn next_key(&mut self) -> Result<(), Fault> {
        let mut behind = std::mem::take(&mut self.escaped);
        if self.order == Order::Ascending {
            behind.extend_from_slice(&[0xff; POSITION_LEN]);
        }
        self.skip_to(&behind)?;
        self.escaped = behind;
        self.read_key()
    }

    fn read_key(&mut self) -> Result<(), Fault> {
        self.key = None;
        self.escaped.clear();
        if let Some((bytes, _)) = self.cursor.row() {
            let damaged = || codec::damaged_row(Column::History, bytes);
            let (escaped, _) = codec::split_history_key(bytes).ok_or_else(damaged)?;
            self.escaped.extend_from_slice(escaped);
            let (key, _) = codec::decode_history_key(bytes).ok_or_else(damaged)?;
            self.key = Some(key);
        }
        Ok(())
    }

    /// The change that ended the version which the current key had at the position, if it had one.
    fn ended_by(&mut self) -> Result<Option<Revision>, Fault> {
        let wanted = [&self.escaped[..], &codec::encode_position(self.before)].concat();
        let first = match self.order {
            Order::Ascending => {
                self.skip_to(&wanted)?;
                self.ended_later(self.cursor.as_ref())?
            }
            Order::Descending => self.first_backwards(&wanted)?,
        };
        let Some(Lifetime { made_at, ended_at }) = first else { return Ok(None) };
        let counts = made_at < self.before && ended_at.main <= self.newest;
        Ok(counts.then_some(ended_at))
    }

    /// The first version that ended at the position or later. In descending order the newest comes
    /// first, and the cursor cannot turn. So another cursor finds it if the key has many.
    fn first_backwards(&mut self, wanted: &[u8]) -> Result<Option<Lifetime>, Fault> {
        let mut first = None;
        for _ in 0..STEPS_BEFORE_CURSOR {
            let Some(ended) = self.ended_later(self.cursor.as_ref())? else { return Ok(first) };
            first = Some(ended);
            self.cursor.advance()?;
        }
        self.ended_later(self.reads.cursor(Column::History, wanted, None)?.as_ref())
    }

    /// Where the version under `cursor` was written and where it ended. `None` when it is not one
    /// of the current key, or ended before the position.
    fn ended_later(&self, cursor: &dyn Cursor) -> Result<Option<Lifetime>, Fault> {
        let Some((bytes, row)) = cursor.row() else { return Ok(None) };
        let damaged = || codec::damaged_row(Column::History, bytes);
        let (key, ended_at) = codec::split_history_key(bytes).ok_or_else(damaged)?;
        if key != self.escaped || ended_at < self.before {
            return Ok(None);
        }
        let made_at = codec::decode_position(row).ok_or_else(damaged)?;
        Ok(Some(Lifetime { made_at, ended_at }))
    }

    /// Moves to the first row at or after `wanted`: by steps if it is near.
    fn skip_to(&mut self, wanted: &[u8]) -> Result<(), Fault> {
        for _ in 0..STEPS_BEFORE_SEEK {
            match self.cursor.row() {
                Some((key, _)) if self.order.is_before(key, wanted) => self.cursor.advance()?,
                _ => return Ok(()),
            }
        }
        match self.cursor.row() {
            Some((key, _)) if self.order.is_before(key, wanted) => self.cursor.seek(wanted),
            _ => Ok(()),
        }
    }
}
