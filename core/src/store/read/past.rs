//! Reads the keys of a range as they were before an older position P (main revision and sub
//! revision).
//!
//! A version *ends* when a change overwrites or deletes it. A key's version at P is found in one of
//! two ways:
//!
//! * If the key's live version was written before P, it is the result. It is in the column
//!   `latest`.
//! * Otherwise the result is the key's first version that ended at P or later, provided that it was
//!   written before P. The column `history` names the change that ended it, and the version itself
//!   is in that change's row of `events`.
//!
//! Example, with P at the start of revision 7: key `a` was written at 3 and deleted at 9, and key
//! `b` was written at 5 and is live. `history` contains "a, ended at 9, made at 3", and `latest`
//! contains `b`. The read returns both keys.
//!
//! `latest` and `history` are both in key order, so they are merged like sorted lists. Both cursors
//! advance one key at a time. If one of them searched ahead for its next matching row, each page of
//! a paginated read might scan to the end of the range.

use std::ops::ControlFlow;

use metastore_domain::{Fault, KeyRange, Order, Revision};

use super::deleted::live::CursorSource;
use super::deleted::recent;
use super::fetch::Fetcher;
use crate::store::codec::{self, POSITION_LEN, row_of_latest};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// Stepping over up to 8 rows costs less than a seek.
const STEPS_BEFORE_SEEK: usize = 8;
/// Stepping over up to 16 rows costs less than a new cursor.
const STEPS_BEFORE_CURSOR: usize = 16;

/// Passes to `fetcher` the versions that the keys of `range` had before the position `before`.
/// `newest_revision` is the newest visible revision. `range` must not be a single key.
pub(super) fn scan_before(
    latest_cursors: CursorSource<'_>,
    order: Order,
    range: &KeyRange,
    before: Revision,
    newest_revision: i64,
    fetcher: &mut Fetcher<'_>,
) -> Result<(), Fault> {
    let mut latest = latest_cursors.cursor(order, range)?;
    let mut history =
        HistoryKeys::new(latest_cursors.reads, order, range, before, newest_revision)?;
    let mut flow = ControlFlow::Continue(());
    while flow.is_continue() {
        let history_key = history.key.as_deref();
        // If both cursors are at the same key, its live version is examined first.
        let history_comes_first =
            |key: &[u8]| history_key.is_some_and(|it| order.is_before(it, key));
        if let Some((key, row)) = latest.row().filter(|(key, _)| !history_comes_first(key)) {
            let row = row_of_latest(key, row)?;
            // If the live version is too new, the key stays in `history` for the next iteration.
            if row.modified < before {
                flow = fetcher.add(row);
                if history_key == Some(key) {
                    // The live version is the result, so the key's older versions are skipped.
                    history.next_key()?;
                }
            }
            latest.advance()?;
        } else if let Some(key) = history.key.take() {
            // `history` stays at this key until `next_key`, because it seeks by `escaped_key`.
            if let Some(at) = history.seek_ending_change()? {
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

/// Iterates over the keys that have rows in `history`.
struct HistoryKeys<'r> {
    reads: &'r dyn Reads,
    cursor: Box<dyn Cursor + 'r>,
    order: Order,
    before: Revision,
    /// The newest visible revision. Rows of later revisions are ignored: a large delete writes them
    /// before it becomes visible.
    newest_revision: i64,
    /// The current key; `None` after the last key.
    key: Option<Vec<u8>>,
    /// The escaped form of the current key, with which its rows begin.
    escaped_key: Vec<u8>,
}

impl<'r> HistoryKeys<'r> {
    fn new(
        reads: &'r dyn Reads,
        order: Order,
        range: &KeyRange,
        before: Revision,
        newest_revision: i64,
    ) -> Result<Self, Fault> {
        let cursor = recent::history(reads, order, range, before, newest_revision)?;
        let mut history = Self {
            reads,
            cursor,
            order,
            before,
            newest_revision,
            key: None,
            escaped_key: Vec::new(),
        };
        history.read_key()?;
        Ok(history)
    }

    /// Skips the remaining rows of the current key, and moves to the next key.
    fn next_key(&mut self) -> Result<(), Fault> {
        // A row's key is the escaped key followed by a position. So the escaped key alone sorts
        // before all its rows, and with the highest position it sorts after them.
        let mut beyond_key = std::mem::take(&mut self.escaped_key);
        if self.order == Order::Ascending {
            beyond_key.extend_from_slice(&[0xff; POSITION_LEN]);
        }
        self.skip_to(&beyond_key)?;
        // The buffer is put back only so that `read_key` can reuse its allocation.
        self.escaped_key = beyond_key;
        self.read_key()
    }

    fn read_key(&mut self) -> Result<(), Fault> {
        self.key = None;
        self.escaped_key.clear();
        if let Some((bytes, _)) = self.cursor.row() {
            let damaged = || codec::damaged_row(Column::History, bytes);
            let (escaped_key, _) = codec::split_history_key(bytes).ok_or_else(damaged)?;
            self.escaped_key.extend_from_slice(escaped_key);
            let (key, _) = codec::decode_history_key(bytes).ok_or_else(damaged)?;
            self.key = Some(key);
        }
        Ok(())
    }

    /// Finds the version that the current key had at the position `before`, and returns the
    /// position of the change that ended it. Returns `None` if the key had no such version.
    fn seek_ending_change(&mut self) -> Result<Option<Revision>, Fault> {
        let wanted = [&self.escaped_key[..], &codec::encode_position(self.before)].concat();
        let first = match self.order {
            Order::Ascending => {
                self.skip_to(&wanted)?;
                self.lifetime_at(self.cursor.as_ref())?
            }
            Order::Descending => self.seek_first_descending(&wanted)?,
        };
        let Some(Lifetime { made_at, ended_at }) = first else { return Ok(None) };
        let is_match = made_at < self.before && ended_at.main <= self.newest_revision;
        Ok(is_match.then_some(ended_at))
    }

    /// For descending order: finds the current key's first version that ended at `before` or later.
    /// The cursor meets the newest version first, so it steps on to the last match. If the key has
    /// many versions, a new forward cursor at the row key `wanted` finds the match instead.
    fn seek_first_descending(&mut self, wanted: &[u8]) -> Result<Option<Lifetime>, Fault> {
        let mut oldest_match = None;
        for _ in 0..STEPS_BEFORE_CURSOR {
            let Some(lifetime) = self.lifetime_at(self.cursor.as_ref())? else {
                return Ok(oldest_match);
            };
            oldest_match = Some(lifetime);
            self.cursor.advance()?;
        }
        self.lifetime_at(self.reads.cursor(Column::History, wanted, None)?.as_ref())
    }

    /// Returns the lifetime of the version under `cursor`. Returns `None` if the version belongs to
    /// another key, or ended before the position `before`.
    fn lifetime_at(&self, cursor: &dyn Cursor) -> Result<Option<Lifetime>, Fault> {
        let Some((bytes, row)) = cursor.row() else { return Ok(None) };
        let damaged = || codec::damaged_row(Column::History, bytes);
        let (key, ended_at) = codec::split_history_key(bytes).ok_or_else(damaged)?;
        if key != self.escaped_key || ended_at < self.before {
            return Ok(None);
        }
        let made_at = codec::decode_position(row).ok_or_else(damaged)?;
        Ok(Some(Lifetime { made_at, ended_at }))
    }

    /// Moves to the first row at or after `wanted` in the cursor's order. Tries a few steps before
    /// it seeks.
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
