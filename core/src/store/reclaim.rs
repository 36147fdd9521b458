//! Frees the space of history that a compaction made unreadable.
//!
//! The rows are removed immediately and permanently, even from RocksDB snapshots. The record of the
//! compaction must therefore be durable first. Otherwise a member could go back, after a crash, to
//! a state that still needs these rows.
//!
//! Each column frees its space in its own way:
//!
//! * `events` and `births` (the creations and deletions of keys) are in revision order, so whole
//!   files are deleted.
//! * `history` is in key order, so all its files are rewritten without the old rows.
//! * `values` contains the large values. It is in revision order, but a value of an old revision
//!   may still be live. The column `garbage` lists the values whose versions were overwritten or
//!   deleted. Files are rewritten without these values, about one file at a time, because a full
//!   disk has space for only one. The remains of neighbouring files are merged, so that the number
//!   of files depends on the amount of live values and not on their age.
//!
//! [`Thoroughness`] decides when a rewrite is worth its cost. The costs are estimated from two
//! totals in the [`StateRow`]: `dead` counts the versions that were ever overwritten or deleted,
//! and `forgotten` counts those among them that were compacted.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::kv::key::successor;
use metastore_domain::{Fault, Revision};

use super::batch::Batch;
use super::codec;
use super::columns::Column;
use super::engine::TableFile;
use super::kept::{HistoryGuard, IDLE_TIMEOUT, Pressure};
use super::read::births;
use super::state::StateRow;
use super::store::Store;

/// A scan of `garbage` reads all its rows, so a thrifty run scans only if this many bytes per row
/// were compacted since the last scan. A row stands for a value of at least 4 KiB, so the space
/// that waits for the next scan is at most a sixteenth of the size of these values.
const COMPACTED_BYTES_PER_SCANNED_ROW: u64 = 256;

/// Files of `values` are merged up to this number of rows, which bounds the index of a file.
const MERGED_ROWS_MAX: u64 = 16_384;
/// A file is small if its bytes and its rows are both below a sixteenth of the limits for a merged
/// file.
const SMALL_SHARE: u64 = 16;
/// This many small files in a row are merged even if they contain little garbage.
const SMALL_FILES_MIN: usize = 4;

/// How much work a run of [`Store::reclaim`] spends to free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Thoroughness {
    /// Rewrites files only if that drops at least as many rows as it keeps. The cost is therefore
    /// proportional to the compacted data, whatever the size of the store.
    Thrifty,
    /// Rewrites every file that contains an unreadable row. That may be the whole store.
    Thorough,
}

impl Thoroughness {
    /// Whether to rewrite `rows` rows in order to drop the `unreadable` rows among them.
    fn should_rewrite(self, unreadable: u64, rows: u64) -> bool {
        self == Self::Thorough || unreadable * 2 >= rows
    }

    /// Whether to scan the `rows` rows of `garbage`, if `compacted_bytes` were compacted since the
    /// last scan.
    fn should_scan(self, compacted_bytes: u64, rows: u64) -> bool {
        self == Self::Thorough || compacted_bytes >= rows * COMPACTED_BYTES_PER_SCANNED_ROW
    }
}

/// Neighbouring files of `values` that are rewritten together.
#[derive(Debug)]
struct Rewrite {
    /// The key range and the total size of the files.
    span: TableFile,
    files: usize,
    /// The keys of the rows to drop.
    unreadable: Vec<Bytes>,
    /// At least one of the files contains enough garbage to be worth a rewrite.
    frees_space: bool,
}

impl Rewrite {
    /// Whether the following file, `next`, can be added without exceeding the limits for a merged
    /// file.
    fn can_join(&self, next: &Self, bytes_max: u64) -> bool {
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RewriteOutcome {
    /// The files were rewritten, or no rewrite was worth its cost.
    Settled,
    /// The files could not be rewritten, as on a full disk.
    Failed,
}

impl Store {
    /// Keeps everything readable that can be read now, until the guard is dropped.
    /// [`Self::reclaim`] waits for the guard for a limited time (`kept.rs`).
    pub fn keep(&self) -> HistoryGuard {
        self.readers.keep()
    }

    /// Frees the space of rows that no read at the revision `compacted` or later needs. The record
    /// of that compaction must be durable. May take a minute and more.
    pub fn reclaim(&self, compacted: i64, thoroughness: Thoroughness) -> Result<(), Fault> {
        let on_wait_ended = || ();
        self.reclaim_under_pressure(|| Pressure::NONE, on_wait_ended, compacted, thoroughness)
    }

    /// As [`Self::reclaim`], but `pressure` shortens the wait for readers. Calls `on_wait_ended`
    /// after the wait.
    pub fn reclaim_under_pressure(
        &self,
        pressure: impl Fn() -> Pressure,
        on_wait_ended: impl FnOnce(),
        compacted: i64,
        thoroughness: Thoroughness,
    ) -> Result<(), Fault> {
        let wait = || {
            self.readers.wait(IDLE_TIMEOUT, pressure);
            on_wait_ended();
        };
        self.wait_and_reclaim(wait, compacted, thoroughness)
    }

    /// Like [`Self::reclaim`], but it waits for readers for at most `timeout`.
    pub fn reclaim_with_timeout(
        &self,
        timeout: Duration,
        compacted: i64,
        thoroughness: Thoroughness,
    ) -> Result<(), Fault> {
        // With urgent pressure, the progress of readers does not extend the timeout.
        let pressure = || Pressure { is_urgent: true, ..Pressure::NONE };
        self.wait_and_reclaim(|| self.readers.wait(timeout, pressure), compacted, thoroughness)
    }

    fn wait_and_reclaim(
        &self,
        wait_for_readers: impl FnOnce(),
        compacted: i64,
        thoroughness: Thoroughness,
    ) -> Result<(), Fault> {
        if compacted <= 0 {
            // Nothing was compacted. The revision below would be negative, and negative numbers
            // sort after all others: everything would be deleted.
            return Ok(());
        }
        wait_for_readers();
        self.engine().release_history(compacted);
        // The events of the compacted revision stay: a watch may start there.
        let last = codec::encode_position(Revision::new(compacted - 1, i64::MAX));
        self.engine().drop_until(Column::Events, &last)?;
        self.engine().drop_until(Column::Births, &last)?;
        let state = self.durable_state()?;
        self.reclaim_values(compacted, thoroughness, &state)?;
        self.reclaim_history(thoroughness, &state)
    }

    /// Returns the number of versions and tombstones that compactions have removed since the state
    /// `since`. Also returns the current state, which is the `since` of the next call. As in etcd,
    /// the tombstones of the compacted revision remain.
    ///
    /// It must be called before the space of these compactions is reclaimed, because it counts the
    /// tombstones in `births`.
    pub fn compacted_rows(&self, since: &StateRow) -> Result<(u64, StateRow), Fault> {
        let reads = self.engine().newest();
        let state = StateRow::read(reads)?;
        let versions = state.totals.forgotten.rows.abs_diff(since.totals.forgotten.rows);
        let tombstones = births::count_deletes(reads, since.compacted.max(0)..state.compacted)?;
        Ok((versions + tombstones, state))
    }

    /// Rewrites the files of `values` that contain enough garbage, and merges small files.
    fn reclaim_values(
        &self,
        compacted: i64,
        thoroughness: Thoroughness,
        state: &StateRow,
    ) -> Result<(), Fault> {
        let compacted_bytes = state.totals.forgotten.bytes;
        let unscanned =
            compacted_bytes.abs_diff(self.compacted_bytes_at_last_scan.load(Ordering::Relaxed));
        if !thoroughness.should_scan(unscanned, self.rows_in_files(Column::Garbage)?) {
            return Ok(());
        }
        let outcome = self.scan_and_rewrite_values(compacted, thoroughness)?;
        // Only a complete scan is recorded, so that an incomplete scan is repeated. If `state`
        // includes a newer compaction, this scan does not cover `compacted_bytes`.
        if outcome == RewriteOutcome::Settled && state.compacted == compacted {
            self.compacted_bytes_at_last_scan.store(compacted_bytes, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Groups neighbouring files of `values`, and rewrites each group that is worth it. If one
    /// rewrite fails, the others are still tried, and the outcome is `Failed`.
    fn scan_and_rewrite_values(
        &self,
        compacted: i64,
        thoroughness: Thoroughness,
    ) -> Result<RewriteOutcome, Fault> {
        // A thorough run may be short of space. Its limit is 0, so that it merges no files.
        let bytes_max =
            if thoroughness == Thoroughness::Thrifty { self.engine().file_bytes_max() } else { 0 };
        let mut files = self.engine().files(Column::Values)?;
        files.sort_by(|one, other| one.first.cmp(&other.first));

        let mut outcome = RewriteOutcome::Settled;
        let mut finish_group = |group: Option<Rewrite>| -> Result<(), Fault> {
            if self.rewrite_values(group)? == RewriteOutcome::Failed {
                outcome = RewriteOutcome::Failed;
            }
            Ok(())
        };
        // The group that the next file may join.
        let mut neighbours: Option<Rewrite> = None;
        for span in files {
            let unreadable = self.unreadable_values(compacted, &span)?;
            let frees_space = !unreadable.is_empty()
                && thoroughness.should_rewrite(unreadable.len() as u64, span.rows);
            let is_small =
                span.bytes < bytes_max / SMALL_SHARE && span.rows < MERGED_ROWS_MAX / SMALL_SHARE;
            let file = Rewrite { span, files: 1, unreadable, frees_space };
            if !frees_space && !is_small {
                // The file stays as it is, and so ends the group.
                finish_group(neighbours.take())?;
            } else if let Some(neighbours) = &mut neighbours
                && neighbours.can_join(&file, bytes_max)
            {
                neighbours.join(file);
            } else {
                finish_group(neighbours.replace(file))?;
            }
        }
        finish_group(neighbours)?;
        Ok(outcome)
    }

    /// Rewrites the column `history` if enough of its rows are unreadable. This is often
    /// unnecessary, because RocksDB's own compactions drop these rows too.
    fn reclaim_history(&self, thoroughness: Thoroughness, state: &StateRow) -> Result<(), Fault> {
        let readable_rows = state.totals.dead.rows.abs_diff(state.totals.forgotten.rows);
        let rows = self.rows_in_files(Column::History)?;
        if thoroughness.should_rewrite(rows.saturating_sub(readable_rows), rows) {
            self.engine().drop_released_history()?;
        }
        Ok(())
    }

    fn rows_in_files(&self, column: Column) -> Result<u64, Fault> {
        Ok(self.engine().files(column)?.iter().map(|file| file.rows).sum())
    }

    /// Performs the rewrite, if there is one and it is worth its cost.
    fn rewrite_values(&self, rewrite: Option<Rewrite>) -> Result<RewriteOutcome, Fault> {
        let due = rewrite.filter(|it| it.frees_space || it.files >= SMALL_FILES_MIN);
        let Some(Rewrite { span, mut unreadable, .. }) = due else {
            return Ok(RewriteOutcome::Settled);
        };
        // The keys may be out of order: files overlap if a replay of the log has written the same
        // values again.
        unreadable.sort_unstable();
        let has_dropped = self.engine().drop_rows(Column::Values, &span, unreadable.clone())?;
        if !has_dropped {
            return Ok(RewriteOutcome::Failed);
        }
        // A crash may lose this write. Then the next call drops rows that are gone already.
        let mut batch = Batch::default();
        for position in &unreadable {
            batch.delete(Column::Garbage, &[position]);
        }
        self.engine().write(&batch)?;
        Ok(RewriteOutcome::Settled)
    }

    /// Returns the keys of the values in `file` whose versions were overwritten or deleted at the
    /// revision `compacted` or before.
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
