//! The storage engine used in production: RocksDB, with a column family for each [`Column`].
//!
//! RocksDB's write-ahead log is off. All columns are flushed atomically, so the files always show
//! one moment, and the raft log contains all later writes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use metastore_domain::Fault;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::properties::{
    BACKGROUND_ERRORS, CUR_SIZE_ALL_MEM_TABLES, ESTIMATE_LIVE_DATA_SIZE, IS_WRITE_STOPPED,
    PropName, TOTAL_SST_FILES_SIZE,
};
use rocksdb::{
    BottommostLevelCompaction, ColumnFamily, CompactOptions, DB, LiveFile, ReadOptions, ReadTier,
    WriteBatch, WriteOptions,
};

use super::budget::{Budget, DataBytes};
use super::interface::{Engine, NotCached, Pinned, Reads, Stall, TableFile};
use super::level_zero::{FILES_FOR_READS, LevelZero};
use super::long_keys::{self, LongKeys};
use super::manifest;
use super::read_ahead::ReadAhead;
use super::rocks_calls::compact_files;
use super::rocks_columns::open_columns;
use super::rocks_errors::fault;
use super::rocks_flush;
use super::rocks_hiding::Hiding;
use super::rocks_options::{Memory, Removals, column_options};
use super::rocks_rows::FileRows;
use super::rocks_verify::{verify_files, verify_open};
use super::small_files;
use super::warm_order::{self, Table};
use super::write_load::WriteLoad;
use crate::disk::faults::damaged;
use crate::disk::volume::volume_bytes;
use crate::store::batch::{Batch, WriteRef};
use crate::store::columns::Column;

/// Whether a missing database is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// The data directory is new, and the database is created.
    Create,
    /// The database must exist, and its columns are checked.
    Existing,
}

pub struct RocksEngine {
    db: Arc<DB>,
    /// The rows that the compaction filters are to remove.
    removals: Removals,
    hiding: Hiding,
    file_rows: FileRows,
    read_ahead: ReadAhead,
    /// Decides how many files of the column `latest` may wait in level 0.
    level_zero: LevelZero,
    /// Chooses the layout of new files by the length of the keys.
    long_keys: LongKeys,
    /// Measures whether the store is too busy for optional compactions.
    write_load: WriteLoad,
    /// `compact_tombstones` has made its first, more thorough pass.
    has_compacted_tombstones: AtomicBool,
    /// `None` if the database was opened for reading, with a cache of its own.
    memory: Option<Memory>,
}

impl std::fmt::Debug for RocksEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksEngine").field("path", &self.db.path()).finish()
    }
}

impl RocksEngine {
    /// As [`Self::open_with_budget`], with a block cache of a fixed size.
    pub fn open(path: &Path, mode: OpenMode, cache_bytes: usize) -> Result<Self, Fault> {
        Self::open_with_budget(path, mode, Budget::fixed(cache_bytes as u64))
    }

    /// Opens the database at `path`, or creates it when the data directory is new. `budget`
    /// limits its memory and its open files.
    pub fn open_with_budget(path: &Path, mode: OpenMode, budget: Budget) -> Result<Self, Fault> {
        // The directory itself may not exist yet.
        let volume = path.parent().map_or(0, volume_bytes);
        let removals = Removals::default();
        let memory = Memory::new(budget, volume);
        let long_keys = LongKeys::as_recorded(path, memory.compactions.file_bytes);
        let mut columns = Vec::new();
        for column in Column::ALL {
            let layout = long_keys.options_of(column);
            let options = column_options(column, &memory, &removals, &layout)
                .map_err(|error| fault(path, &error))?;
            columns.push((column.name(), options));
        }
        let is_new = mode == OpenMode::Create;
        let db = open_columns(path, is_new, &memory, columns)?;
        let mut engine = Self::new(db, removals, Some(memory));
        engine.long_keys = long_keys;
        let db = Arc::clone(&engine.db);
        engine.read_ahead.start(move |key| reads::load_value(&db, key));
        engine.tune();
        Ok(engine)
    }

    /// Wraps a database that was opened read-only. It may lack the columns that the caller does not
    /// read.
    pub(crate) fn read_only(db: DB) -> Self {
        Self::new(db, Removals::default(), None)
    }

    fn new(db: DB, removals: Removals, memory: Option<Memory>) -> Self {
        Self {
            db: Arc::new(db),
            removals,
            hiding: Hiding::default(),
            file_rows: FileRows::default(),
            read_ahead: ReadAhead::default(),
            level_zero: LevelZero::default(),
            long_keys: LongKeys::default(),
            write_load: WriteLoad::default(),
            has_compacted_tombstones: AtomicBool::new(false),
            memory,
        }
    }

    fn family(&self, column: Column) -> Result<&ColumnFamily, Fault> {
        self.db.cf_handle(column.name()).ok_or_else(|| {
            let path = self.db.path().display();
            let name = column.name();
            damaged(format!("{path}: the column {name} is missing")).into_damaged_rows()
        })
    }

    /// Compacts a key range, down to the last level. The column's compaction filter decides which
    /// rows are kept.
    fn rewrite(&self, column: Column, first: &[u8], last: &[u8]) -> Result<(), Fault> {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // `Force` would write a file twice: on its way to the last level, and again there.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(self.family(column)?, Some(first), Some(last), &options);
        Ok(())
    }

    /// Whether any of `keys` has a row. The keys must be in ascending order, so that one seek skips
    /// a whole run of missing keys.
    fn has_any(&self, column: Column, keys: &[Bytes]) -> Result<bool, Fault> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut rows = self.db.raw_iterator_cf_opt(self.family(column)?, options);
        let mut remaining = keys;
        while let Some(next) = remaining.first() {
            rows.seek(next);
            let Some(found) = rows.key() else { break };
            if found == next {
                return Ok(true);
            }
            let missing_count = remaining.partition_point(|key| key[..] < *found);
            remaining = remaining.get(missing_count..).unwrap_or_default();
        }
        rows.status().map_err(|error| self.fault(&error))?;
        Ok(false)
    }

    /// The column families of all columns, each at the number of its column.
    fn families(&self) -> Result<Vec<&ColumnFamily>, Fault> {
        Column::ALL.iter().map(|column| self.family(*column)).collect()
    }

    /// The sum of a property over all columns.
    fn sum_of_property(&self, name: &PropName) -> u64 {
        let families = Column::ALL.iter().filter_map(|column| self.db.cf_handle(column.name()));
        let numbers = families.map(|family| self.db.property_int_value_cf(family, name));
        numbers.filter_map(|number| number.ok().flatten()).sum()
    }

    fn fault(&self, error: &rocksdb::Error) -> Fault {
        fault(self.db.path(), error)
    }
}

#[expect(clippy::indexing_slicing, reason = "there is a family for every column")]
fn family_of<'f>(families: &[&'f ColumnFamily], column: Column) -> &'f ColumnFamily {
    families[column as usize]
}

/// As [`Engine::verify`], for a database that no process writes to. Changes none of its files.
pub fn verify_closed(path: &Path) -> Result<(), Fault> {
    manifest::warn_if_too_large(path);
    verify_files(path).map_err(|error| fault(path, &error))
}

impl Engine for RocksEngine {
    fn write(&self, batch: &Batch) -> Result<(), Fault> {
        let families = self.families()?;
        let bytes = batch.encoded_bytes();
        self.level_zero.record_write(bytes);
        self.write_load.record_write(bytes);
        let mut writes = WriteBatch::with_capacity_bytes(bytes);
        let mut long_key_bytes = 0;
        for (column, write) in batch.iter() {
            let family = family_of(&families, column);
            long_key_bytes += long_keys::bytes_in(&write);
            match write {
                WriteRef::Put { key, value } => writes.put_cf(family, key, value),
                WriteRef::Delete { key } => writes.delete_cf(family, key),
                WriteRef::DeleteRange { from, to } => writes.delete_range_cf(family, from, to),
            }
        }
        self.long_keys.record_write(&self.db, long_key_bytes);
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(writes, &options).map_err(|error| self.fault(&error))
    }

    fn flush(&self) -> Result<(), Fault> {
        self.write_load.record_flush();
        let families = self.families()?;
        manifest::replace_if_obsolete(&self.db, || rocks_flush::flush(&self.db, &families))
            .map_err(|error| self.fault(&error))
    }

    fn get_durable(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        let found = self.db.get_pinned_cf_opt(self.family(column)?, key, &options);
        Ok(found.map_err(|error| self.fault(&error))?.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn newest(&self) -> &dyn Reads {
        self
    }

    fn get_cached(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, NotCached> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        let family = self.db.cf_handle(column.name()).ok_or(NotCached)?;
        let found = self.db.get_pinned_cf_opt(family, key, &options).map_err(|_error| NotCached)?;
        Ok(found.map(|row| Box::new(row) as _))
    }

    fn snapshot(&self) -> Box<dyn Reads + '_> {
        Box::new(reads::RocksSnapshot::of(self))
    }

    fn hide_writes(&self) {
        self.hiding.hide(&self.db);
    }

    fn show_writes(&self) {
        self.hiding.show();
    }

    fn release_history(&self, revision: i64) {
        self.removals.history_until.fetch_max(revision, Ordering::Relaxed);
    }

    fn drop_released_history(&self) -> Result<(), Fault> {
        // Only a compaction drops rows, so they must be in files first.
        self.flush()?;
        // One file at a time, so that other disk work can run in between.
        let mut remaining = self.files(Column::History)?;
        while let Some(file) = remaining.pop() {
            self.rewrite(Column::History, &file.first, &file.last)?;
            // The rewrite has also replaced the files that overlap this file, which are often all
            // the others.
            let live = self.files(Column::History)?;
            remaining.retain(|file| live.contains(file));
        }
        Ok(())
    }

    fn drop_until(&self, column: Column, last: &[u8]) -> Result<(), Fault> {
        let family = self.family(column)?;
        // RocksDB's deletion of whole files skips level 0. This compaction moves those files down
        // without writing them again.
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        self.db.compact_range_cf_opt(family, Some(&[][..]), Some(last), &options);
        let dropped = self.db.delete_file_in_range_cf(family, &[][..], last);
        dropped.map_err(|error| self.fault(&error))
    }

    fn files(&self, column: Column) -> Result<Vec<TableFile>, Fault> {
        let files = self.db.live_files().map_err(|error| self.fault(&error))?;
        let files = files.into_iter().filter(|file| file.column_family_name == column.name());
        let mut found = Vec::new();
        for file in files {
            let rows = self.file_rows.of(&self.db, self.family(column)?, &file);
            let rows = rows.map_err(|error| self.fault(&error))?;
            if let (Some(first), Some(last)) = (file.start_key, file.end_key) {
                let first = first.into();
                let last = last.into();
                let bytes = file.size as u64;
                found.push(TableFile { first, last, rows, bytes });
            }
        }
        Ok(found)
    }

    fn files_to_warm(&self, bytes_max: u64) -> Vec<PathBuf> {
        // Warming is optional, so after an error no file is chosen.
        let tables = self.db.live_files().unwrap_or_default().into_iter().map(|file| Table {
            name: file.name,
            column: file.column_family_name,
            bytes: file.size as u64,
        });
        let chosen = warm_order::choose(tables.collect(), bytes_max);
        chosen.iter().map(|table| self.db.path().join(table.name.trim_start_matches('/'))).collect()
    }

    fn file_bytes_max(&self) -> u64 {
        self.memory.as_ref().map_or(0, |memory| memory.compactions.file_bytes)
    }

    fn drop_rows(&self, column: Column, file: &TableFile, keys: Vec<Bytes>) -> Result<bool, Fault> {
        // The compaction filter removes the rows of these keys during the rewrite. Only the column
        // `values` has that filter.
        self.removals.values.write().clone_from(&keys);
        self.rewrite(column, &file.first, &file.last)?;
        self.removals.values.write().clear();
        // RocksDB does not return errors of a compaction. A new file name proves nothing either: a
        // background compaction may have replaced the file, with all its rows, before this
        // compaction failed. So check that the rows are gone.
        Ok(!self.has_any(column, &keys)?)
    }

    fn reclaim_deleted(&self) -> Result<(), Fault> {
        self.flush()?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        let files = self.db.live_files().map_err(|error| self.fault(&error))?;
        let is_level_zero_of_latest =
            |file: &LiveFile| file.level == 0 && file.column_family_name == Column::Latest.name();
        // If the load consists mostly of writes, the compaction of these files is deferred, so
        // there are more of them than usual (`level_zero.rs`).
        let level_zero_count = files.iter().filter(|file| is_level_zero_of_latest(file)).count();
        let is_level_zero_deferred = level_zero_count > FILES_FOR_READS.into();
        for file in files {
            let has_tombstones = file.num_deletions > 0;
            let is_deferred = is_level_zero_deferred && is_level_zero_of_latest(&file);
            if (has_tombstones || is_deferred)
                && let Some(family) = self.db.cf_handle(&file.column_family_name)
            {
                self.db.compact_range_cf_opt(family, file.start_key, file.end_key, &options);
            }
        }
        Ok(())
    }

    fn compact_tombstones(&self, column: Column) -> Result<(), Fault> {
        const TOMBSTONES_MIN: u64 = 512;
        if self.write_load.measure_is_busy(Instant::now()) {
            return Ok(());
        }
        let live_files = || self.db.live_files().map_err(|error| self.fault(&error));
        let mut chosen = live_files()?;
        chosen.retain(|file| {
            file.column_family_name == column.name() && file.num_deletions >= TOMBSTONES_MIN
        });
        // The first call rewrites every chosen file. Scans can skip most tombstones that this
        // process has written, because it tracks its deletes in memory, but none from before its
        // start.
        let is_first = !self.has_compacted_tombstones.swap(true, Ordering::Relaxed);
        if !is_first && !chosen.is_empty() {
            // Later calls wait until the tombstones amount to a quarter of the rows. Even a small
            // file may overlap the whole column, which would be rewritten, and uploaded again by
            // the next backup.
            let tombstones: u64 = chosen.iter().map(|file| file.num_deletions).sum();
            let rows: u64 = self.files(column)?.iter().map(|file| file.rows).sum();
            if tombstones < rows / 4 {
                return Ok(());
            }
        }
        for file in chosen {
            // An earlier rewrite in this loop may already have replaced this file.
            if live_files()?.iter().any(|live| live.name == file.name)
                && let (Some(first), Some(last)) = (file.start_key, file.end_key)
            {
                self.rewrite(column, &first, &last)?;
            }
        }
        Ok(())
    }

    fn merge_small_files(&self) -> bool {
        fn column_and_level(file: &LiveFile) -> (&str, i32) {
            (&file.column_family_name, file.level)
        }
        let mut files = self.db.live_files().unwrap_or_default();
        // RocksDB itself bounds the number of files in level 0.
        files.retain(|file| file.level > 0);
        files.sort_by(|a, b| {
            column_and_level(a)
                .cmp(&column_and_level(b))
                .then_with(|| a.start_key.cmp(&b.start_key))
        });
        let is_busy = self.write_load.measure_is_busy(Instant::now());
        for level_files in files.chunk_by(|a, b| column_and_level(a) == column_and_level(b)) {
            // A merge builds one index in memory, and a small file of long keys may have a large
            // index. Such files are therefore merged as seldom as those of a busy store.
            let has_long_keys = level_files.first().is_some_and(|it| self.long_keys.are_in(it));
            let rules = small_files::rules(is_busy || has_long_keys);
            let sizes: Vec<_> = level_files.iter().map(|file| file.size as u64).collect();
            let chosen = rules.iter().find_map(|rule| rule.choose(&sizes, self.file_bytes_max()));
            // A run is a sequence of files that are adjacent in the order of keys.
            if let Some(run) = chosen.and_then(|range| level_files.get(range))
                && let Some(first) = level_files.first()
                && let Some(family) = self.db.cf_handle(&first.column_family_name)
            {
                // An error is ignored, because another compaction may have taken one of the files.
                // If the cause is damage or the disk, RocksDB reports it at the next write, as it
                // does for its own compactions.
                if compact_files(&self.db, family, run).is_ok() {
                    return true;
                }
            }
        }
        false
    }

    fn checkpoint(&self, path: &Path) -> Result<(), Fault> {
        self.hiding.without_hidden_writes(|| {
            // The checkpoint's own flush can return early, and would leave out the newest rows.
            self.flush()?;
            let checkpoint = Checkpoint::new(&self.db).map_err(|error| self.fault(&error))?;
            checkpoint.create_checkpoint(path).map_err(|error| self.fault(&error))
        })
    }

    fn verify(&self) -> Result<(), Fault> {
        verify_open(&self.db).map_err(|error| fault(self.db.path(), &error))
    }

    fn tune(&self) {
        let (Some(memory), Ok(family)) = (&self.memory, self.family(Column::Latest)) else {
            return;
        };
        let latest = self.db.property_int_value_cf(family, ESTIMATE_LIVE_DATA_SIZE);
        let latest = latest.ok().flatten().unwrap_or_default();
        memory.fit(DataBytes { latest, all: self.sum_of_property(TOTAL_SST_FILES_SIZE) });
        self.long_keys.check_if_due(&self.db);
        if let Some(file_count) = self.level_zero.update_choice() {
            let file_count = file_count.to_string();
            let trigger = [("level0_file_num_compaction_trigger", file_count.as_str())];
            // RocksDB applies the option even if it cannot write its `OPTIONS` file. Core does
            // not read this option from there.
            if let Err(error) = self.db.set_options_cf(family, &trigger) {
                tracing::debug!(%error, "RocksDB cannot record a changed option");
            }
        }
    }

    fn physical_bytes(&self) -> u64 {
        self.sum_of_property(TOTAL_SST_FILES_SIZE) + self.unflushed_bytes()
    }

    fn unflushed_bytes(&self) -> u64 {
        self.sum_of_property(CUR_SIZE_ALL_MEM_TABLES)
    }

    fn stall(&self) -> Stall {
        let number = |name| self.db.property_int_value(name).ok().flatten().unwrap_or_default();
        Stall { is_stopped: number(IS_WRITE_STOPPED) > 0, failures: number(BACKGROUND_ERRORS) }
    }
}

#[path = "rocks_reads.rs"]
mod reads;
#[cfg(test)]
#[path = "rocks_tests.rs"]
mod tests;
