//! Measures how much space the keys and their history use.
//!
//! [`UsageScan`] passes all rows to a [`Census`], which adds up their sizes. It reads the history
//! first and then the live keys, in *slices*. Nothing is held between two slices, so a slow scan
//! delays no compaction and keeps no file on the disk. In exchange, the result is approximate if
//! the store changes during the scan.
//!
//! [`scan_prefix`] measures one prefix for its quota. That sum must be exact, so its caller holds a
//! RocksDB snapshot for the whole scan.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::kv::key::successor;
use metastore_domain::quota::Amount;
use metastore_domain::usage::{Census, Query, Sizes};
use metastore_domain::{Fault, KeyRange, Revision, RowRef};

use super::rows::Rows;
use crate::store::codec::{self, encode_position};
use crate::store::columns::Column;
use crate::store::engine::Reads;
use crate::store::state::StateRow;

/// A slice ends after about this many bytes.
const SLICE_BYTES: usize = 8 << 20;
/// Each row counts towards a slice with its size plus this overhead.
const ROW_BYTES: usize = 256;

#[derive(Debug)]
pub struct UsageScan {
    census: Census,
    /// The store's state when the scan began.
    state_at_start: StateRow,
    /// The store's state at the latest slice.
    state_at_last_slice: StateRow,
    next: Next,
}

/// The next row to read.
#[derive(Debug)]
enum Next {
    Event(Revision),
    Live(Bytes),
    Finished,
}

/// The result of a scan.
#[derive(Debug, Clone)]
pub struct Scanned {
    pub sizes: Sizes,
    /// The store's revisions at the end of the scan.
    pub revision: i64,
    pub compacted: i64,
    /// The versions and bytes that were written, replaced or compacted during the scan. They bound
    /// the error: no measured size differs by more than this from the true size at `revision`.
    pub changed_keys: u64,
    pub changed_bytes: u64,
}

impl UsageScan {
    pub fn new(rows: &Rows<'_>, query: Query) -> Result<Self, Fault> {
        let state = rows.state()?;
        let next = Next::Event(Revision::default());
        Ok(Self {
            census: Census::new(query),
            state_at_start: state,
            state_at_last_slice: state,
            next,
        })
    }

    /// Reads the next slice from `rows`, which must not change during the call. Returns `true` when
    /// the scan is complete.
    pub fn advance(&mut self, rows: &Rows<'_>) -> Result<bool, Fault> {
        let mut budget = SLICE_BYTES;
        self.state_at_last_slice = rows.state()?;
        if let Next::Event(from) = self.next {
            self.next = self.read_history(rows, from, &mut budget)?;
        }
        if let Next::Live(from) = &self.next {
            self.next = self.read_live(rows, &from.clone(), &mut budget)?;
        }
        Ok(matches!(self.next, Next::Finished))
    }

    fn read_history(
        &mut self,
        rows: &Rows<'_>,
        from: Revision,
        budget: &mut usize,
    ) -> Result<Next, Fault> {
        let from = from.max(Revision::start_of(self.state_at_last_slice.compacted + 1));
        // The live keys come next, unless the budget runs out within the history.
        let mut next = Next::Live(self.census.prefix().clone());
        rows.scan_events(from, self.state_at_start.revision, &mut |event, row_bytes| {
            if *budget == 0 {
                next = Next::Event(event.at);
                return Ok(ControlFlow::Break(()));
            }
            // `ended` is the version that the event has replaced or deleted, if there was one.
            if !event.ended.is_empty() {
                let damaged = || codec::damaged_row(Column::Events, &encode_position(event.at));
                let ended = codec::decode_row(event.key, event.ended).ok_or_else(damaged)?;
                self.census.add_history(ended.key, logical_bytes(ended));
            }
            *budget = budget.saturating_sub(row_bytes + ROW_BYTES);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(next)
    }

    fn read_live(
        &mut self,
        rows: &Rows<'_>,
        from: &[u8],
        budget: &mut usize,
    ) -> Result<Next, Fault> {
        let range = KeyRange::with_prefix(self.census.prefix().clone());
        let mut cursor = rows.reads().scan(Column::Latest, from, range.end().map(Bytes::as_ref))?;
        while let Some((key, row)) = cursor.row() {
            self.census.add_live(key, logical_bytes(codec::row_of_latest(key, row)?));
            *budget = budget.saturating_sub(key.len() + row.len() + ROW_BYTES);
            if *budget == 0 {
                return Ok(Next::Live(successor(key)));
            }
            cursor.advance()?;
        }
        Ok(Next::Finished)
    }

    /// Whether this scan would only repeat the result `earlier`: that result is exact, and the
    /// store has not changed since.
    pub fn would_repeat(&self, earlier: &Scanned) -> bool {
        earlier.changed_bytes == 0
            && earlier.revision == self.state_at_start.revision
            && earlier.compacted == self.state_at_start.compacted
    }

    /// Returns the bytes that were counted so far, and the approximate total.
    pub fn progress(&self) -> (u64, u64) {
        let total = self.state_at_start.totals.logical_bytes().unsigned_abs();
        (self.census.bytes().min(total), total)
    }

    pub fn finish(self) -> Scanned {
        // `dead` counts all versions that were ever overwritten or deleted, and `forgotten` counts
        // the dead versions that were compacted.
        let first = self.state_at_start.totals;
        let last = self.state_at_last_slice.totals;
        let ended_rows = last.dead.rows - first.dead.rows;
        let ended_bytes = last.dead.bytes - first.dead.bytes;
        // Each written version is either still live, or has ended.
        let written_rows = last.live_rows - first.live_rows + ended_rows;
        let written_bytes = last.live_bytes - first.live_bytes + ended_bytes;
        let compacted_bytes = last.forgotten.bytes - first.forgotten.bytes;
        Scanned {
            sizes: self.census.finish(),
            revision: self.state_at_last_slice.revision,
            compacted: self.state_at_last_slice.compacted,
            changed_keys: written_rows.max(ended_rows).unsigned_abs(),
            changed_bytes: written_bytes.max(ended_bytes).max(compacted_bytes).unsigned_abs(),
        }
    }
}

/// Adds up the live keys with `prefix`. Calls `should_continue` after each slice, and gives up with
/// `None` if it returns `false`.
pub fn scan_prefix(
    reads: &dyn Reads,
    prefix: &Bytes,
    should_continue: &mut dyn FnMut() -> bool,
) -> Result<Option<Amount>, Fault> {
    let range = KeyRange::with_prefix(prefix.clone());
    let mut cursor = reads.scan(Column::Latest, prefix, range.end().map(Bytes::as_ref))?;
    let mut sum = Amount::ZERO;
    let mut slice_bytes = 0;
    while let Some((key, row)) = cursor.row() {
        sum += Amount::of_row(codec::row_of_latest(key, row)?);
        slice_bytes += key.len() + row.len() + ROW_BYTES;
        if slice_bytes >= SLICE_BYTES {
            if !should_continue() {
                return Ok(None);
            }
            slice_bytes = 0;
        }
        cursor.advance()?;
    }
    Ok(Some(sum))
}

fn logical_bytes(row: RowRef<'_>) -> u64 {
    row.logical_bytes().unsigned_abs()
}
