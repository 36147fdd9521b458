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
//! Each column is in the order of keys, and no key is found in both. So the two are merged like
//! sorted lists.

use super::fetch::Fetcher;
use crate::domain::{Fault, KeyRange, Order, Revision};
use crate::store::codec::{self, POSITION_LEN, row_of_latest};
use crate::store::columns::Column;
use crate::store::engine::{Cursor, Reads};

/// Stepping over up to 8 rows costs less than a seek.
const STEPS_BEFORE_SEEK: usize = 8;

/// Passes the versions of `range` before the position `before` on to `fetcher`. `newest` is the
/// newest revision of the rows. The range is not a single key: that is read by itself.
pub(super) fn scan_before(
    reads: &dyn Reads,
    order: Order,
    range: &KeyRange,
    (before, newest): (Revision, i64),
    fetcher: &mut Fetcher<'_>,
) -> Result<(), Fault> {
    let end = range.end().map(AsRef::as_ref);
    let latest = reads.cursor_in(order, Column::Latest, range.start(), end)?;
    let mut live = LiveBefore::new(latest, before)?;
    let mut ended = EndedSince::new(reads, order, range, before, newest)?;
    loop {
        let flow = match (live.cursor.row(), ended.found.take()) {
            (None, None) => return Ok(()),
            (Some((key, row)), None) => {
                let flow = fetcher.add(row_of_latest(key, row)?);
                live.next()?;
                flow
            }
            (Some((key, row)), Some(found)) if order.is_before(key, &found.0) => {
                let flow = fetcher.add(row_of_latest(key, row)?);
                live.next()?;
                ended.found = Some(found);
                flow
            }
            (_, Some((key, at))) => {
                ended.next()?;
                fetcher.add_ended(&key, at)
            }
        };
        if flow.is_break() {
            return Ok(());
        }
    }
}

/// Live rows that were written before a position.
struct LiveBefore<'c> {
    cursor: Box<dyn Cursor + 'c>,
    before: Revision,
}

impl<'c> LiveBefore<'c> {
    fn new(cursor: Box<dyn Cursor + 'c>, before: Revision) -> Result<Self, Fault> {
        let mut live = Self { cursor, before };
        live.skip_newer()?;
        Ok(live)
    }

    fn next(&mut self) -> Result<(), Fault> {
        self.cursor.advance()?;
        self.skip_newer()
    }

    fn skip_newer(&mut self) -> Result<(), Fault> {
        while let Some((key, row)) = self.cursor.row() {
            if row_of_latest(key, row)?.modified < self.before {
                break;
            }
            self.cursor.advance()?;
        }
        Ok(())
    }
}

/// Keys whose version at a position has ended since then.
struct EndedSince<'c> {
    /// On `history`.
    cursor: Box<dyn Cursor + 'c>,
    order: Order,
    before: Revision,
    /// The newest visible revision. Rows of later revisions are ignored: a large delete writes them
    /// before it becomes visible.
    newest: i64,
    /// The next key, and the change that ended its version.
    found: Option<(Vec<u8>, Revision)>,
}

impl<'c> EndedSince<'c> {
    fn new(
        reads: &'c dyn Reads,
        order: Order,
        range: &KeyRange,
        before: Revision,
        newest: i64,
    ) -> Result<Self, Fault> {
        let from = codec::escape_key_start(range.start());
        let to = range.end().map(|key| codec::escape_key_start(key));
        let cursor = reads.cursor_in(order, Column::History, &from, to.as_deref())?;
        let mut ended = Self { cursor, order, before, newest, found: None };
        ended.next()?;
        Ok(ended)
    }

    /// Finds the next key with a version that was written before the position and ended later.
    fn next(&mut self) -> Result<(), Fault> {
        match self.order {
            Order::Ascending => self.next_key(),
            Order::Descending => self.previous_key(),
        }
    }

    fn next_key(&mut self) -> Result<(), Fault> {
        while let Some((bytes, row)) = self.cursor.row() {
            let damaged = || codec::damaged_row(Column::History, bytes);
            let (key, ended_at) = codec::split_history_key(bytes).ok_or_else(damaged)?;
            let key = key.to_vec();
            if ended_at < self.before {
                let mut wanted = key;
                wanted.extend_from_slice(&codec::encode_position(self.before));
                self.skip_to(&wanted)?;
                continue;
            }
            let made_at = codec::decode_position(row).ok_or_else(damaged)?;
            let counts = ended_at.main <= self.newest && made_at < self.before;
            let (user_key, _) = codec::decode_history_key(bytes).ok_or_else(damaged)?;
            // The other versions of the key were written after the position.
            let mut behind = key;
            behind.extend_from_slice(&[0xff; POSITION_LEN]);
            self.skip_to(&behind)?;
            if counts {
                self.found = Some((user_key, ended_at));
                return Ok(());
            }
        }
        Ok(())
    }

    /// Finds the next key in descending order. In this direction the newest version of a key comes
    /// first. So the cursor passes all versions that ended at the position or later, and the oldest
    /// of these versions counts.
    fn previous_key(&mut self) -> Result<(), Fault> {
        while let Some((bytes, _)) = self.cursor.row() {
            let damaged = || codec::damaged_row(Column::History, bytes);
            let (user_key, _) = codec::decode_history_key(bytes).ok_or_else(damaged)?;
            let key = codec::escape_key(&user_key);
            let mut first = None;
            while let Some(ended) = self.ended_later(&key)? {
                first = Some(ended);
                self.cursor.advance()?;
            }
            self.skip_to(&key)?;
            if let Some((made_at, ended_at)) = first
                && ended_at.main <= self.newest
                && made_at < self.before
            {
                self.found = Some((user_key, ended_at));
                return Ok(());
            }
        }
        Ok(())
    }

    /// Where the version under the cursor was written and where it ended. `None` when it is not one
    /// of `key`, or ended before the position.
    fn ended_later(&self, key: &[u8]) -> Result<Option<(Revision, Revision)>, Fault> {
        let Some((bytes, row)) = self.cursor.row() else { return Ok(None) };
        let damaged = || codec::damaged_row(Column::History, bytes);
        let (other, ended_at) = codec::split_history_key(bytes).ok_or_else(damaged)?;
        if other != key || ended_at < self.before {
            return Ok(None);
        }
        let made_at = codec::decode_position(row).ok_or_else(damaged)?;
        Ok(Some((made_at, ended_at)))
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
