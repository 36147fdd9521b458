//! The storage engine used in production: RocksDB, with a column family for each [`Column`].
//!
//! RocksDB's write-ahead log is off. All columns are flushed atomically, so the files always show
//! one moment, and the raft log contains all later writes.

use std::io::ErrorKind;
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
    BottommostLevelCompaction, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB, LiveFile,
    Options, ReadOptions, ReadTier, WriteBatch, WriteOptions,
};

use super::budget::{Budget, DataBytes};
use super::interface::{Engine, NotCached, Pinned, Reads, Stall, TableFile};
use super::level_zero::{FILES_FOR_READS, LevelZero};
use super::manifest;
use super::read_ahead::ReadAhead;
use super::rocks_calls::compact_files;
use super::rocks_flush;
use super::rocks_options::{Memory, Removals, of_column, of_database};
use super::rocks_rows::FileRows;
use super::rocks_verify::{verify_files, verify_open};
use super::small_files;
use super::warm_order::{self, Table};
use super::write_load::WriteLoad;
use crate::disk::faults::{damaged, disk_fault, newer};
use crate::disk::volume::volume_bytes;
use crate::store::batch::{Batch, WriteRef};
use crate::store::columns::Column;

/// Every directory of this format has the first 12 columns. A column that a later version adds may
/// be missing.
const FIRST_COLUMNS: usize = 12;
/// RocksDB creates this column family in each database. It stays empty.
const DEFAULT_COLUMN: &str = "default";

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
    removals: Removals,
    file_rows: FileRows,
    read_ahead: ReadAhead,
    level_zero: LevelZero,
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
    /// As [`Self::open_within`], with a block cache of a fixed size.
    pub fn open(path: &Path, mode: OpenMode, cache_bytes: usize) -> Result<Self, Fault> {
        Self::open_within(path, mode, Budget::fixed(cache_bytes as u64))
    }

    /// Opens the database at `path`, or creates it when the data directory is new.
    pub fn open_within(path: &Path, mode: OpenMode, budget: Budget) -> Result<Self, Fault> {
        // The directory itself may not exist yet.
        let volume = path.parent().map_or(0, volume_bytes);
        let removals = Removals::default();
        let memory = Memory::new(budget, volume);
        let mut columns = Vec::new();
        for column in Column::ALL {
            let options =
                of_column(column, &memory, &removals).map_err(|error| fault(path, &error))?;
            columns.push((column.name(), options));
        }
        let is_new = mode == OpenMode::Create;
        let db = open_columns(path, is_new, &memory, columns)?;
        // `read_only` supplies the initial values of the other fields. The database is writable.
        let mut engine = Self { removals, memory: Some(memory), ..Self::read_only(db) };
        let db = Arc::clone(&engine.db);
        engine.read_ahead.start(move |key| reads::load_value(&db, key));
        engine.tune();
        Ok(engine)
    }

    /// Wraps a database that was opened read-only. It may lack the columns that the caller does not
    /// read.
    pub(crate) fn read_only(db: DB) -> Self {
        Self {
            db: Arc::new(db),
            removals: Removals::default(),
            file_rows: FileRows::default(),
            read_ahead: ReadAhead::default(),
            level_zero: LevelZero::default(),
            write_load: WriteLoad::default(),
            has_compacted_tombstones: AtomicBool::new(false),
            memory: None,
        }
    }

    fn family(&self, column: Column) -> Result<&ColumnFamily, Fault> {
        self.db.cf_handle(column.name()).ok_or_else(|| {
            let path = self.db.path().display();
            let name = column.name();
            damaged(format!("{path}: the column {name} is missing")).of_rows()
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
        let mut left = keys;
        while let Some(next) = left.first() {
            rows.seek(next);
            let Some(found) = rows.key() else { break };
            if found == next {
                return Ok(true);
            }
            let missing_count = left.partition_point(|key| key[..] < *found);
            left = left.get(missing_count..).unwrap_or_default();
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

/// Opens a database. `known` are the columns of this program, in the order of their numbers.
fn open_columns(
    path: &Path,
    is_new: bool,
    memory: &Memory,
    known: Vec<(&'static str, Options)>,
) -> Result<DB, Fault> {
    let options = of_database(path, is_new, memory).map_err(|error| fault(path, &error))?;
    if !is_new {
        manifest::warn_if_too_large(path);
        let found = DB::list_cf(&options, path).map_err(|error| fault(path, &error))?;
        let names: Vec<_> = known.iter().map(|(name, _)| *name).collect();
        check_columns(path, &found, &names)?;
    }
    let families =
        known.into_iter().map(|(name, options)| ColumnFamilyDescriptor::new(name, options));
    DB::open_cf_descriptors(&options, path, families).map_err(|error| fault(path, &error))
}

/// Refuses a database with the wrong columns.
///
/// A column that a later version has added may be missing, and RocksDB creates it. The first
/// [`FIRST_COLUMNS`] columns must exist, because a lost column must not come back empty. An unknown
/// column belongs to a newer version, and this version would not keep it up to date.
fn check_columns(path: &Path, found: &[String], known: &[&str]) -> Result<(), Fault> {
    let path = path.display();
    let is_known = |name: &String| name == DEFAULT_COLUMN || known.contains(&name.as_str());
    if let Some(unknown) = found.iter().find(|name| !is_known(name)) {
        return Err(newer(format!("{path}: the column {unknown} is unknown")));
    }
    match known.iter().take(FIRST_COLUMNS).find(|name| !found.iter().any(|it| it == *name)) {
        Some(lost) => Err(damaged(format!("{path}: the column {lost} is missing")).of_rows()),
        None => Ok(()),
    }
}

/// RocksDB returns errors of the operating system as text.
const IO_ERRORS: [(&str, ErrorKind); 5] = [
    // A missing file counts as damage to the data, and not as a failure of the disk.
    ("No such file or directory", ErrorKind::NotFound),
    ("Permission denied", ErrorKind::PermissionDenied),
    ("Read-only file system", ErrorKind::ReadOnlyFilesystem),
    ("No space left on device", ErrorKind::StorageFull),
    ("Disk quota exceeded", ErrorKind::QuotaExceeded),
];

/// The kinds of RocksDB's errors that mean damage. The text of an error begins with its kind.
const DAMAGE: [&str; 3] = ["Corruption:", "Invalid argument:", "NotFound:"];

/// Turns an error of RocksDB into a fault. `path` is the directory of the database.
pub(crate) fn fault(path: &Path, error: &impl AsRef<str>) -> Fault {
    let error = error.as_ref();
    let what = format!("{}: {error}", path.display());
    if DAMAGE.iter().any(|kind| error.starts_with(kind)) {
        return damaged(what).of_rows();
    }
    let known = IO_ERRORS.iter().find(|(text, _)| what.contains(text));
    disk_fault(what, known.map_or(ErrorKind::Other, |(_, kind)| *kind)).of_rows()
}

impl Engine for RocksEngine {
    fn write(&self, batch: &Batch) -> Result<(), Fault> {
        let families = self.families()?;
        let bytes = batch.encoded_bytes();
        self.level_zero.record_write(bytes);
        self.write_load.record_write(bytes);
        let mut writes = WriteBatch::with_capacity_bytes(bytes);
        for (column, write) in batch.iter() {
            let family = family_of(&families, column);
            match write {
                WriteRef::Put { key, value } => writes.put_cf(family, key, value),
                WriteRef::Delete { key } => writes.delete_cf(family, key),
                WriteRef::DeleteRange { from, to } => writes.delete_range_cf(family, from, to),
            }
        }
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

    fn durable(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        let found = self.db.get_pinned_cf_opt(self.family(column)?, key, &options);
        Ok(found.map_err(|error| self.fault(&error))?.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn newest(&self) -> &dyn Reads {
        self
    }

    fn cached(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, NotCached> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        let family = self.db.cf_handle(column.name()).ok_or(NotCached)?;
        let found = self.db.get_pinned_cf_opt(family, key, &options).map_err(|_error| NotCached)?;
        Ok(found.map(|row| Box::new(row) as _))
    }

    fn snapshot(&self) -> Box<dyn Reads + '_> {
        Box::new(reads::RocksSnapshot::of(self))
    }

    fn release_history(&self, revision: i64) {
        self.removals.history_until.fetch_max(revision, Ordering::Relaxed);
    }

    fn drop_released_history(&self) -> Result<(), Fault> {
        // Only a compaction drops rows, so they must be in files first.
        self.flush()?;
        // One file at a time, so that other disk work can run in between.
        let mut left = self.files(Column::History)?;
        while let Some(file) = left.pop() {
            self.rewrite(Column::History, &file.first, &file.last)?;
            // The rewrite has also replaced the files that overlap this file, which are often all
            // the others.
            let live = self.files(Column::History)?;
            left.retain(|file| live.contains(file));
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
        let awaits_compaction =
            |file: &LiveFile| file.level == 0 && file.column_family_name == Column::Latest.name();
        // While writes prevail, more files than usual wait in level 0 (`level_zero.rs`).
        let waiting = files.iter().filter(|file| awaits_compaction(file)).count();
        let are_deferred = waiting > FILES_FOR_READS.into();
        for file in files {
            let has_obsolete_rows =
                file.num_deletions > 0 || (are_deferred && awaits_compaction(&file));
            if has_obsolete_rows && let Some(family) = self.db.cf_handle(&file.column_family_name) {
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
        // The first call rewrites every chosen file, because scans can skip most tombstones that
        // this process has written, but none from before its start.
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
        fn level(file: &LiveFile) -> (&str, i32) {
            (&file.column_family_name, file.level)
        }
        let mut files = self.db.live_files().unwrap_or_default();
        // RocksDB itself bounds the number of files in level 0.
        files.retain(|file| file.level > 0);
        files.sort_by(|a, b| (level(a), &a.start_key).cmp(&(level(b), &b.start_key)));
        let rules = small_files::rules(self.write_load.measure_is_busy(Instant::now()));
        for of_level in files.chunk_by(|a, b| level(a) == level(b)) {
            let sizes: Vec<_> = of_level.iter().map(|file| file.size as u64).collect();
            let chosen = rules.iter().find_map(|rule| rule.choose(&sizes, self.file_bytes_max()));
            let Some(run) = chosen.and_then(|range| of_level.get(range)) else { continue };
            let family =
                of_level.first().and_then(|file| self.db.cf_handle(&file.column_family_name));
            let Some(family) = family else { continue };
            // An error is ignored, because another compaction may have taken one of the files. If
            // the cause is damage or the disk, RocksDB reports it at the next write, as it does for
            // its own compactions.
            let merged = compact_files(&self.db, family, run);
            if merged.is_ok() {
                return true;
            }
        }
        false
    }

    fn checkpoint(&self, path: &Path) -> Result<(), Fault> {
        // The checkpoint's own flush can return early, and would then leave out the newest rows.
        self.flush()?;
        let checkpoint = Checkpoint::new(&self.db).map_err(|error| self.fault(&error))?;
        checkpoint.create_checkpoint(path).map_err(|error| self.fault(&error))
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
        if let Some(files) = self.level_zero.update_choice() {
            let trigger = [("level0_file_num_compaction_trigger", &*files.to_string())];
            // RocksDB applies the option even if it cannot write its `OPTIONS` file, which core
            // never reads.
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
