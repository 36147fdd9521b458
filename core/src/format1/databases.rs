//! Opens the two RocksDB databases of the old storage format 1, `state/` and `log/`, so that they
//! can be migrated.
//!
//! They are opened read-only, so the release that wrote them can still open them after a failed
//! migration. In this mode RocksDB reads their write-ahead logs into memory, which is acceptable
//! because format 1 kept those logs below 64 MiB.

use std::path::Path;

use metastore_domain::Fault;
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, DBRecoveryMode, Options};

use crate::disk::faults::damaged;
use crate::store::Column;
use crate::store::engine::manifest;
use crate::store::engine::rocks::RocksEngine;
use crate::store::engine::rocks_errors::fault;

/// Format 1 has the columns up to `meta`, with the same names as now.
const COLUMNS: usize = Column::Meta as usize + 1;
/// The size of the cache for blocks and their indexes. The migration needs it because it looks up a
/// row of the column `history` for each event.
const CACHE_BYTES: usize = 64 << 20;
const OPEN_FILES_MAX: i32 = 256;

/// Opens the database of the key-value data. A write to the returned engine is an error.
pub(super) fn state(path: &Path) -> Result<RocksEngine, Fault> {
    let names = Column::ALL.iter().take(COLUMNS).map(|column| column.name());
    open(path, names).map(RocksEngine::read_only)
}

/// Opens the database of the raft log, which uses only the default column family.
pub(super) fn log(path: &Path) -> Result<DB, Fault> {
    open(path, [rocksdb::DEFAULT_COLUMN_FAMILY_NAME].into_iter())
}

fn open<'n>(path: &Path, columns: impl Iterator<Item = &'n str>) -> Result<DB, Fault> {
    const REFUSES_WRITE_AHEAD_LOG: bool = false;
    if !path.is_dir() {
        return Err(damaged(format!("{}: this directory is missing", path.display())));
    }
    manifest::warn_if_too_large(path);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
    table.set_cache_index_and_filter_blocks(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    // As in format 1: a crash may tear the last record, and any other bad record is damage.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    options.set_max_open_files(OPEN_FILES_MAX);
    let columns = columns.map(|name| ColumnFamilyDescriptor::new(name, options.clone()));
    DB::open_cf_descriptors_read_only(&options, path, columns, REFUSES_WRITE_AHEAD_LOG)
        .map_err(|error| fault(path, &error))
}
