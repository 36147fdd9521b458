//! Reads all rows for a [`Census`], in slices. Nothing is held between two slices, so a slow scan
//! delays no compaction and keeps no file on the disk. The scan of one prefix, for its quota, must
//! be exact, and holds a snapshot.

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

/// A slice reads about 8 MiB, where each row counts 256 bytes more.
const SLICE_BYTES: usize = 8 << 20;
const ROW_BYTES: usize = 256;

#[derive(Debug)]
pub struct UsageScan {
    census: Census,
    first: StateRow,
    last: StateRow,
    next: Next,
}

/// The next row to read.
#[derive(Debug)]
enum Next {
    Event(Revision),
    Live(Bytes),
    None,
}

/// The result of a scan.
#[derive(Debug, Clone)]
pub struct Scanned {
    pub sizes: Sizes,
    /// The store's revisions at the end of the scan.
    pub revision: i64,
    pub compacted: i64,
    /// The versions and bytes that were written, replaced or compacted during the scan. No size
    /// differs by more from that at `revision`.
    pub changed_keys: u64,
    pub changed_bytes: u64,
}

impl UsageScan {
    pub fn new(rows: &Rows<'_>, query: Query) -> Result<Self, Fault> {
        let first = rows.state()?;
        let next = Next::Event(Revision::default());
        Ok(Self { census: Census::new(query), first, last: first, next })
    }

    /// Reads one slice of `rows`, which must show one moment. Returns `true` after the last one.
    pub fn advance(&mut self, rows: &Rows<'_>) -> Result<bool, Fault> {
        let mut budget = SLICE_BYTES;
        self.last = rows.state()?;
        if let Next::Event(from) = self.next {
            self.next = self.read_history(rows, from, &mut budget)?;
        }
        if let Next::Live(from) = &self.next {
            self.next = self.read_live(rows, &from.clone(), &mut budget)?;
        }
        Ok(matches!(self.next, Next::None))
    }

    fn read_history(
        &mut self,
        rows: &Rows<'_>,
        from: Revision,
        budget: &mut usize,
    ) -> Result<Next, Fault> {
        let from = from.max(Revision::start_of(self.last.compacted + 1));
        let mut next = Next::Live(self.census.prefix().clone());
        rows.scan_events(from, self.first.revision, &mut |event, row_bytes| {
            if *budget == 0 {
                next = Next::Event(event.at);
                return Ok(ControlFlow::Break(()));
            }
            if !event.ended.is_empty() {
                let damaged = || codec::damaged_row(Column::Events, &encode_position(event.at));
                let ended = codec::decode_row(event.key, event.ended).ok_or_else(damaged)?;
                self.census.add_history(ended.key, bytes(ended));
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
            self.census.add_live(key, bytes(codec::row_of_latest(key, row)?));
            *budget = budget.saturating_sub(key.len() + row.len() + ROW_BYTES);
            if *budget == 0 {
                return Ok(Next::Live(successor(key)));
            }
            cursor.advance()?;
        }
        Ok(Next::None)
    }

    /// Whether `earlier` is exact, and the store has not changed since.
    pub fn would_repeat(&self, earlier: &Scanned) -> bool {
        earlier.changed_bytes == 0
            && earlier.revision == self.first.revision
            && earlier.compacted == self.first.compacted
    }

    /// The bytes that are counted, and about all bytes.
    pub fn progress(&self) -> (u64, u64) {
        let total = self.first.totals.logical_bytes().unsigned_abs();
        (self.census.bytes().min(total), total)
    }

    pub fn finish(self) -> Scanned {
        let first = self.first.totals;
        let last = self.last.totals;
        let ended_rows = last.dead.rows - first.dead.rows;
        let ended_bytes = last.dead.bytes - first.dead.bytes;
        let written_rows = last.live_rows - first.live_rows + ended_rows;
        let written_bytes = last.live_bytes - first.live_bytes + ended_bytes;
        let compacted = last.forgotten.bytes - first.forgotten.bytes;
        Scanned {
            sizes: self.census.finish(),
            revision: self.last.revision,
            compacted: self.last.compacted,
            changed_keys: written_rows.max(ended_rows).unsigned_abs(),
            changed_bytes: written_bytes.max(ended_bytes).max(compacted).unsigned_abs(),
        }
    }
}

/// Adds up the live keys with `prefix`. Calls `goes_on` after each slice, and returns `None` if it
/// says no.
pub fn scan_prefix(
    reads: &dyn Reads,
    prefix: &Bytes,
    goes_on: &mut dyn FnMut() -> bool,
) -> Result<Option<Amount>, Fault> {
    let range = KeyRange::with_prefix(prefix.clone());
    let mut cursor = reads.scan(Column::Latest, prefix, range.end().map(Bytes::as_ref))?;
    let mut sum = Amount::ZERO;
    let mut read = 0;
    while let Some((key, row)) = cursor.row() {
        sum += Amount::of_row(codec::row_of_latest(key, row)?);
        read += key.len() + row.len() + ROW_BYTES;
        if read >= SLICE_BYTES {
            if !goes_on() {
                return Ok(None);
            }
            read = 0;
        }
        cursor.advance()?;
    }
    Ok(Some(sum))
}

fn bytes(row: RowRef<'_>) -> u64 {
    row.logical_bytes().unsigned_abs()
}
