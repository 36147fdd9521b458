//! Finds the number of rows in a table file of RocksDB.
//!
//! When RocksDB opens a database, it reads that number from only 20 files of each column, and
//! reports 0 for the other files from then on. The crate has no function that reads the number from
//! a file. So this module estimates it, once for each such file.

use std::collections::HashMap;

use parking_lot::Mutex;
use rocksdb::{ColumnFamily, DB, Error, LiveFile, Range, ReadOptions};

/// How much of a file is read for its estimate: up to 32 blocks.
const SAMPLE_BYTES: usize = 256 << 10;

/// A cache of the estimates, by file name. Only files that existed when the database was opened
/// need an estimate.
#[derive(Debug, Default)]
pub(super) struct FileRows(Mutex<HashMap<String, u64>>);

impl FileRows {
    pub(super) fn of(&self, db: &DB, family: &ColumnFamily, file: &LiveFile) -> Result<u64, Error> {
        if file.num_entries > 0 {
            return Ok(file.num_entries);
        }
        if let Some(rows) = self.0.lock().get(&file.name) {
            return Ok(*rows);
        }
        let rows = estimate(db, family, file)?;
        self.0.lock().insert(file.name.clone(), rows);
        Ok(rows)
    }
}

/// Counts the first rows, and extrapolates from the compressed bytes that they take.
fn estimate(db: &DB, family: &ColumnFamily, file: &LiveFile) -> Result<u64, Error> {
    let (Some(first), Some(last)) = (&file.start_key, &file.end_key) else { return Ok(0) };
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    // The bound is exclusive, so it is the smallest key after `last`.
    options.set_iterate_upper_bound([&last[..], &[0]].concat());
    let mut cursor = db.raw_iterator_cf_opt(family, options);
    cursor.seek(first);
    let mut rows = 0;
    let mut bytes = 0;
    while let Some((key, row)) = cursor.item() {
        if bytes >= SAMPLE_BYTES {
            let sizes = db.get_approximate_sizes_cf(family, &[Range::new(first, key)]);
            let sampled: u64 = sizes.iter().sum();
            let extrapolated = (rows * file.size as u64).checked_div(sampled).unwrap_or(0);
            return Ok(extrapolated.max(rows));
        }
        rows += 1;
        bytes = bytes + key.len() + row.len();
        cursor.next();
    }
    cursor.status()?;
    Ok(rows)
}
