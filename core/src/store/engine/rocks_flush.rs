//! A flush of all columns that returns only when it is complete.
//!
//! RocksDB 11.8's atomic flush can return early while an earlier flush runs: `AtomicFlushMemTables`
//! pairs the column families with their memtable IDs in the order of a hash map, so it may wait for
//! the wrong memtables. Its checkpoints have the same flaw. So after RocksDB's flush has returned,
//! this module polls until the memtables are really flushed.

use std::time::Duration;

use rocksdb::properties::NUM_IMMUTABLE_MEM_TABLE;
use rocksdb::{ColumnFamily, DB, Error, FlushOptions};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns when all rows that were written before the call are in files.
pub(super) fn flush(db: &DB, families: &[&ColumnFamily]) -> Result<(), Error> {
    db.flush_cfs_opt(families, &FlushOptions::default())?;
    // Each row is now in a file, or in an immutable memtable whose flush is scheduled.
    let mut backlogs = Vec::new();
    for family in families {
        backlogs.push(Backlog::of(immutable_memtables(db, family)?));
    }
    while backlogs.iter().any(|backlog| backlog.awaited > 0) {
        std::thread::sleep(POLL_INTERVAL);
        check_background_work(db)?;
        for (backlog, family) in backlogs.iter_mut().zip(families) {
            backlog.observe(immutable_memtables(db, family)?);
        }
    }
    Ok(())
}

fn immutable_memtables(db: &DB, family: &ColumnFamily) -> Result<u64, Error> {
    Ok(db.property_int_value_cf(family, NUM_IMMUTABLE_MEM_TABLE)?.unwrap_or_default())
}

/// Returns the error that has stopped RocksDB's flushes, if any. To obtain it, this flushes the
/// default column family, which is empty, so no file is written. Like any flush, it waits behind a
/// stalled write. If that write can never end, `server/maintenance/stall.rs` stops the member.
fn check_background_work(db: &DB) -> Result<(), Error> {
    db.flush()
}

/// Tracks when the immutable memtables that a column had at the start are flushed. RocksDB flushes
/// the oldest first. Waiting for a count of zero would not do, because under heavy writes there may
/// always be newer ones.
struct Backlog {
    /// How many of the original memtables are not yet known to be flushed.
    awaited: u64,
    last_count: u64,
}

impl Backlog {
    fn of(count: u64) -> Self {
        Self { awaited: count, last_count: count }
    }

    /// Takes the current number of immutable memtables, and counts each decrease as a flush. A new
    /// memtable can hide that an old one was flushed, but that only prolongs the wait.
    fn observe(&mut self, count: u64) {
        self.awaited = self.awaited.saturating_sub(self.last_count.saturating_sub(count));
        self.last_count = count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_ends_although_new_memtables_keep_coming() {
        let mut backlog = Backlog::of(2);
        for (count, awaited) in [(2, 2), (3, 2), (2, 1), (3, 1), (2, 0)] {
            backlog.observe(count);
            assert_eq!(backlog.awaited, awaited);
        }
    }

    #[test]
    fn the_check_writes_no_file_and_reports_a_flush_that_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_atomic_flush(true);
        let db = DB::open_cf(&options, dir.path().join("state"), ["rows"]).unwrap();
        let rows = db.cf_handle("rows").unwrap();
        let mut without_log = rocksdb::WriteOptions::default();
        without_log.disable_wal(true);
        db.put_cf_opt(rows, b"key", b"row", &without_log).unwrap();
        check_background_work(&db).unwrap();
        assert_eq!(db.live_files().unwrap().len(), 0, "the check flushes no column alone");

        std::fs::remove_dir_all(dir.path().join("state")).unwrap();
        flush(&db, &[rows]).unwrap_err();
        assert_eq!(immutable_memtables(&db, rows).unwrap(), 1);
        check_background_work(&db).unwrap_err();
    }
}
