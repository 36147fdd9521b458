//! Frees the space of history that a compaction made unreadable.
//!
//! Rows vanish at once and for good, also from RocksDB snapshots. So the record of the compaction
//! must be durable first: a member must not go back, after a crash, to a revision whose rows are
//! gone.
//!
//! Each column frees its space in its own way:
//!
//! * `events` and `births` are in the order of revisions. Whole files are deleted.
//! * `history` is in the order of keys, so all its files are written again without the old rows.
//! * `values` is in the order of revisions, but a value of an old revision may still be the live
//!   one. `garbage` names the values whose versions have ended. A file is written again without
//!   them, one file's worth at a time: a full disk has space for one. What remains of neighbouring
//!   files is merged, so that the number of files follows the live values and not their age.
//!
//! [`Thoroughness`] says when a rewrite is worth its cost.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::kv::key::successor;
use metastore_domain::{Fault, Revision};

use super::batch::Batch;
use super::codec;
use super::columns::Column;
use super::engine::TableFile;
use super::kept::{IDLE_TIMEOUT, Kept, Pressure};
use super::read::births;
use super::state::StateRow;
use super::store::Store;

/// A thrifty run scans `garbage` once this many bytes were compacted for each of its rows. A value
/// has at least 4 KiB, so the scan that waits could find at most a sixteenth more.
const COMPACTED_BYTES_PER_SCANNED_ROW: u64 = 256;

/// Files of `values` are merged up to this number of rows, which bounds the index of a file.
const MERGED_ROWS_MAX: u64 = 16_384;
/// A file is small if it has less than a sixteenth of the bytes and the rows of a merged file.
const SMALL_SHARE: u64 = 16;
/// This many small files in a row are merged even if they contain little garbage.
const SMALL_FILES_MIN: usize = 4;

/// How much work freed space is worth.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Thoroughness {
    /// A rewrite must drop at least as many rows as it keeps. So the cost follows what was
    /// compacted, whatever the size of the store.
    Thrifty,
    /// Every file with any unreadable row is written again. That may be the whole store.
    Thorough,
}

impl Thoroughness {
    /// Whether to write `rows` again, to drop the `unreadable` ones among them.
    fn rewrites(self, unreadable: u64, rows: u64) -> bool {
        self == Self::Thorough || unreadable * 2 >= rows
    }

    /// Whether to scan `rows` of `garbage`, with `compacted_bytes` since the last scan.
    fn scans(self, compacted_bytes: u64, rows: u64) -> bool {
        self == Self::Thorough || compacted_bytes >= rows * COMPACTED_BYTES_PER_SCANNED_ROW
    }
}

/// Neighbouring files of `values` that are written again together.
#[derive(Debug)]
struct Rewrite {
    span: TableFile,
    files: usize,
    unreadable: Vec<Bytes>,
    /// One of the files has enough garbage.
    frees_space: bool,
}

impl Rewrite {
    /// Whether the files of both are rewritten together. `next` is the following file.
    fn joins(&self, next: &Self, bytes_max: u64) -> bool {
        self.span.bytes.saturating_add(next.span.bytes) <= bytes_max
            && self.span.rows + next.span.rows <= MERGED_ROWS_MAX
    }

    fn join(&mut self, next: Self) {
        self.span.last = next.span.last.max(self.span.last.clone());
        self.span.rows += next.span.rows;
        self.span.bytes += next.span.bytes;
        self.files += next.files;
        self.unreadable.extend(next.unreadable);
        self.frees_space |= next.frees_space;
    }
}

impl Store {
    /// Keeps everything readable that can be read now, until the guard is dropped.
    /// [`Self::reclaim`] waits for the guard for a limited time (`kept.rs`).
    pub fn keep(&self) -> Kept {
        self.readers.keep()
    }

    /// Frees the space of rows that no read at the revision `compacted` or later needs. The record
    /// of that compaction must be durable. May take a minute and more.
    pub fn reclaim(&self, compacted: i64, how: Thoroughness) -> Result<(), Fault> {
        self.reclaim_when(|| Pressure::NONE, || (), compacted, how)
    }

    /// As [`Self::reclaim`], but `pressure` shortens the wait for readers. Calls `begin` when the
    /// wait has ended.
    pub fn reclaim_when(
        &self,
        pressure: impl Fn() -> Pressure,
        begin: impl FnOnce(),
        compacted: i64,
        how: Thoroughness,
    ) -> Result<(), Fault> {
        let wait = || {
            self.readers.wait(IDLE_TIMEOUT, pressure);
            begin();
        };
        self.reclaim_behind(wait, compacted, how)
    }

    /// As [`Self::reclaim`], and waits for readers for `timeout` at most.
    pub fn reclaim_after(
        &self,
        timeout: Duration,
        compacted: i64,
        how: Thoroughness,
    ) -> Result<(), Fault> {
        let pressure = || Pressure { is_needed: true, ..Pressure::NONE };
        self.reclaim_behind(|| self.readers.wait(timeout, pressure), compacted, how)
    }

    fn reclaim_behind(
        &self,
        wait_for_readers: impl FnOnce(),
        compacted: i64,
        how: Thoroughness,
    ) -> Result<(), Fault> {
        if compacted <= 0 {
            // Nothing was compacted. The revision below would be negative, and negative numbers
            // sort behind all others: everything would be deleted.
            return Ok(());
        }
        wait_for_readers();
        self.engine().release_history(compacted);
        // The events of the compacted revision stay: a watch may start there.
        let last = codec::encode_position(Revision::new(compacted - 1, i64::MAX));
        self.engine().drop_until(Column::Events, &last)?;
        self.engine().drop_until(Column::Births, &last)?;
        let state = self.durable_state()?;
        self.reclaim_values(compacted, how, &state)?;
        self.reclaim_history(how, &state)
    }

    /// The number of versions and tombstones that compactions have removed since the state `since`,
    /// and the state now. As in etcd, the tombstones of the compacted revision remain. To be called
    /// before the space of these compactions is reclaimed.
    pub fn compacted_rows(&self, since: &StateRow) -> Result<(u64, StateRow), Fault> {
        let reads = self.engine().newest();
        let state = StateRow::read(reads)?;
        let versions = state.totals.forgotten.rows.abs_diff(since.totals.forgotten.rows);
        let tombstones = births::deletes(reads, since.compacted.max(0)..state.compacted)?;
        Ok((versions + tombstones, state))
    }

    fn reclaim_values(
        &self,
        compacted: i64,
        how: Thoroughness,
        state: &StateRow,
    ) -> Result<(), Fault> {
        let bytes = state.totals.forgotten.bytes;
        let unscanned = bytes.abs_diff(self.scanned_bytes.load(Ordering::Relaxed));
        if !how.scans(unscanned, self.rows_in_files(Column::Garbage)?) {
            return Ok(());
        }
        // If `state` has a newer compaction, this scan does not cover all of `bytes`.
        let mut is_complete = state.compacted == compacted;
        // A thorough run may be short of space, so it takes one file at a time.
        let bytes_max =
            if how == Thoroughness::Thrifty { self.engine().file_bytes_max() } else { 0 };
        let mut files = self.engine().files(Column::Values)?;
        files.sort_by(|one, other| one.first.cmp(&other.first));

        // The run of neighbouring files that the next file may join.
        let mut open: Option<Rewrite> = None;
        for span in files {
            let unreadable = self.unreadable_values(compacted, &span)?;
            let frees_space =
                !unreadable.is_empty() && how.rewrites(unreadable.len() as u64, span.rows);
            let is_small =
                span.bytes < bytes_max / SMALL_SHARE && span.rows < MERGED_ROWS_MAX / SMALL_SHARE;
            let file = Rewrite { span, files: 1, unreadable, frees_space };
            if !frees_space && !is_small {
                // The file stays as it is, and so ends the run of neighbours.
                is_complete &= self.drop_values(open.take())?;
            } else if let Some(open) = &mut open
                && open.joins(&file, bytes_max)
            {
                open.join(file);
            } else {
                let finished = open.replace(file);
                is_complete &= self.drop_values(finished)?;
            }
        }
        is_complete &= self.drop_values(open)?;
        if is_complete {
            self.scanned_bytes.store(bytes, Ordering::Relaxed);
        }
        Ok(())
    }

    /// RocksDB's own compactions of `history` drop released rows too, so this is often needless.
    fn reclaim_history(&self, how: Thoroughness, state: &StateRow) -> Result<(), Fault> {
        let kept = state.totals.dead.rows.abs_diff(state.totals.forgotten.rows);
        let rows = self.rows_in_files(Column::History)?;
        if how.rewrites(rows.saturating_sub(kept), rows) {
            self.engine().drop_released_history()?;
        }
        Ok(())
    }

    fn rows_in_files(&self, column: Column) -> Result<u64, Fault> {
        Ok(self.engine().files(column)?.iter().map(|file| file.rows).sum())
    }

    /// Does a rewrite if it is worth its cost. Returns `false` if it was not possible.
    fn drop_values(&self, rewrite: Option<Rewrite>) -> Result<bool, Fault> {
        let due = rewrite.filter(|it| it.frees_space || it.files >= SMALL_FILES_MIN);
        let Some(Rewrite { span, mut unreadable, .. }) = due else { return Ok(true) };
        // Files overlap if a replay has written the same values again.
        unreadable.sort_unstable();
        if !self.engine().drop_rows(Column::Values, &span, unreadable.clone())? {
            return Ok(false);
        }
        // A crash may lose this write. Then the next call drops rows that are gone already.
        let mut batch = Batch::default();
        for position in &unreadable {
            batch.delete(Column::Garbage, &[position]);
        }
        self.engine().write(&batch)?;
        Ok(true)
    }

    /// The keys of a file's values whose versions ended at the revision `compacted` or before.
    fn unreadable_values(&self, compacted: i64, file: &TableFile) -> Result<Vec<Bytes>, Fault> {
        let mut found = Vec::new();
        // Without an end, the cursor would step over the deleted rows of all later files.
        let end = successor(&file.last);
        let mut cursor = self.engine().newest().scan(Column::Garbage, &file.first, Some(&end))?;
        while let Some((position, row)) = cursor.row() {
            let damaged = || codec::damaged_row(Column::Garbage, position);
            let ended_at = codec::decode_position(row).ok_or_else(damaged)?;
            if ended_at.main <= compacted {
                found.push(Bytes::copy_from_slice(position));
            }
            cursor.advance()?;
        }
        Ok(found)
    }
}
