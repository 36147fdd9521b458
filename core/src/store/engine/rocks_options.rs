//! The options of RocksDB: memory, files, and which rows its compactions remove.
//!
//! The column family `latest` contains the live version of each key, and `history` indexes the
//! older versions. `events`, `births` (the creations and deletions of keys) and `values` (the large
//! values) are keyed by revision, so new rows are added at their end.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use metastore_messages::sequential::PIECE_BYTES;
use parking_lot::RwLock;
use rocksdb::compaction_filter::Decision;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, Cache, DBCompressionType,
    LogLevel, Options, WriteBufferManager,
};

use super::budget::{Budget, Compactions, DataBytes};
use super::level_zero::FILES_FOR_READS;
use crate::disk::volume::syncs_ranges;
use crate::store::codec;
use crate::store::columns::Column;

const MIB: usize = 1 << 20;
/// The factor by which the block cache may grow after its creation.
///
/// RocksDB derives the number of shards from the size at creation. A cache created at its maximum
/// size would have so many shards that, while it is small, a shard could not hold a file's Bloom
/// filter. So the cache is created smaller. Its hash table is sized for entries of only 450 bytes,
/// and therefore has room for the growth.
const CACHE_GROWTH: u64 = 16;
/// Four times RocksDB's default, so that a scan looks up only a quarter as many blocks.
pub(super) const BLOCK_BYTES: usize = 16 << 10;
/// A block of `values` contains one or two values. A block is read and decompressed whole, but its
/// values are seldom needed together. Smaller blocks would enlarge the index, which is in memory.
const VALUE_BLOCK_BYTES: usize = 8 << 10;
/// The index of a file of the [`KEY_COLUMNS`] is read in parts of this size, because long keys can
/// make it as large as the file. With ordinary keys, most files have only one part.
const INDEX_PARTITION_BYTES: usize = 512 << 10;
/// One key in 16 is stored whole in an index of `values`, and the others as differences.
const INDEX_RESTART_INTERVAL: i32 = 16;
/// The size of a memtable's Bloom filter, which saves the search for a key that is absent.
const MEMTABLE_BLOOM_BYTES: f64 = MIB as f64;
/// Removes the blocks of a deleted file from the cache, which would otherwise fill up with them.
/// With the value 300, RocksDB gives up on a file when it expects less than 5 % of its blocks
/// there. The crate has no function for this option.
const UNCACHE_DELETED: &str = "uncache_aggressiveness=300";
/// Lets a sorted read of many keys continue from the position of the last one. The crate has no
/// function for this option.
const SORTED_LOOKUPS: &str = "memtable_batch_lookup_optimization=true";
/// Stops RocksDB from writing each file of the last level a second time to remove its sequence
/// numbers. For columns in the order of revisions that would be a waste: their files are deleted
/// whole. The value is a delay in seconds. The crate has no function for this option.
const NEVER_REWRITTEN: &str = "bottommost_file_compaction_delay=4294967295";
/// Counts the uncompressed index towards the size at which a compaction begins a new file. The
/// index is built in memory, and with long keys that compress well it can be hundreds of times as
/// large as the file. The crate has no function for this option.
const INDEX_COUNTS_AS_FILE: &str = "target_file_size_is_upper_bound=true";
/// The columns whose rows are sorted by the keys of clients, which may be long.
pub(super) const KEY_COLUMNS: [Column; 4] =
    [Column::Latest, Column::History, Column::LeaseKeys, Column::Counts];
/// Makes a flush or a compaction wait until the disk has written one piece of a file before it
/// hands over the next piece. Otherwise a sync of the raft log would wait behind the whole file.
/// The crate has no function for this option.
const ONE_PIECE_AT_A_TIME: &str = "strict_bytes_per_sync=true";
/// RocksDB replaces its MANIFEST at this size, or at six times the size of a new one if that is
/// more. Every start reads the file, and every backup uploads it.
pub(super) const MANIFEST_BYTES: usize = 128 << 10;
/// Compression of each level. Files of the first two levels are written again soon, so they are not
/// compressed. Columns in the order of revisions use one compression for all levels: then RocksDB
/// moves their files down without writing them again.
const COMPRESSION: [DBCompressionType; 7] = [
    DBCompressionType::None,
    DBCompressionType::None,
    DBCompressionType::Lz4,
    DBCompressionType::Lz4,
    DBCompressionType::Lz4,
    DBCompressionType::Lz4,
    DBCompressionType::Lz4,
];

/// Tells the compaction filters of `history` and `values` which rows to remove. The engine updates
/// it.
#[derive(Debug, Clone, Default)]
pub(super) struct Removals {
    /// A row of `history` is removed if its version was overwritten or deleted at or before this
    /// revision.
    pub history_until: Arc<AtomicI64>,
    /// A row of `values` is removed if its key is in this sorted list.
    pub values: Arc<RwLock<Vec<Bytes>>>,
}

/// The block cache, the memtable budget and the compaction limits, which all columns share.
pub(super) struct Memory {
    budget: Budget,
    pub compactions: Compactions,
    pub cache: Cache,
    /// Triggers a flush when the memtables have nearly used up their budget.
    pub memtables: WriteBufferManager,
}

impl Memory {
    /// The memory of an empty store, on a volume of `volume_bytes`.
    pub(super) fn new(budget: Budget, volume_bytes: u64) -> Self {
        const ALLOW_STALL: bool = false;
        /// With 0, RocksDB adapts the hash table to the sizes of the entries.
        const AUTOMATIC_ENTRY_SIZE: usize = 0;
        let empty = DataBytes::default();
        let created_bytes = budget.cache_bytes(empty).max(budget.cache_bytes_max / CACHE_GROWTH);
        let memtable_bytes = saturating_usize(budget.memtable_bytes(empty));
        let memory = Self {
            budget,
            compactions: budget.compactions(volume_bytes),
            cache: Cache::new_hyper_clock_cache(
                saturating_usize(created_bytes),
                AUTOMATIC_ENTRY_SIZE,
            ),
            memtables: WriteBufferManager::new_write_buffer_manager(memtable_bytes, ALLOW_STALL),
        };
        memory.fit(empty);
        memory
    }

    /// Sets the sizes for this much data. A cache that is too large shrinks as blocks are added.
    pub(super) fn fit(&self, data: DataBytes) {
        // The clone is another handle of the same cache.
        self.cache.clone().set_capacity(saturating_usize(self.budget.cache_bytes(data)));
        self.memtables.set_buffer_size(saturating_usize(self.budget.memtable_bytes(data)));
    }
}

fn saturating_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Options of the database at `path`.
pub(super) fn database_options(
    path: &Path,
    is_new: bool,
    memory: &Memory,
) -> Result<Options, rocksdb::Error> {
    let mut options = Options::default();
    // On a file system that cannot sync part of a file (ZFS), this option would make RocksDB sync
    // the whole file after each piece.
    if path.parent().is_some_and(syncs_ranges) {
        options = options.get_options_from_string(ONE_PIECE_AT_A_TIME)?;
    }
    options.create_if_missing(is_new);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_write_buffer_manager(&memory.memtables);
    options.set_paranoid_checks(true);
    // Files are written in pieces of `PIECE_BYTES`. A full buffer is a few bytes short of that
    // size, so the sync threshold is set lower, to make every full buffer trigger a sync.
    options.set_writable_file_max_buffer_size(PIECE_BYTES as u64);
    options.set_bytes_per_sync(PIECE_BYTES as u64 / 2);
    options.set_compaction_readahead_size(PIECE_BYTES);
    let Compactions { at_once, threads_each, .. } = memory.compactions;
    // The extra job is for flushes: RocksDB gives them a quarter of the jobs, and at least one.
    options.set_max_background_jobs(i32::from(at_once) + 1);
    options.set_max_subcompactions(threads_each.into());
    options.set_max_open_files(memory.budget.open_files.into());
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_manifest_preallocation_size(MANIFEST_BYTES);
    // The log file of RocksDB itself.
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(MIB);
    options.set_stats_dump_period_sec(0);
    Ok(options)
}

/// Options of a database that is opened only for reading, and of its columns. They suit scans:
/// a table's index, which may be as large as its keys, is in memory only while it is being read.
pub(in crate::store) fn for_reading() -> Options {
    /// RocksDB reserves ten of the 74 for files other than tables.
    const OPEN_FILES: i32 = 74;
    let mut table = table_for_lookups();
    table.set_cache_index_and_filter_blocks(true);
    unpin_partitions(&mut table);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    // With several shards, a table whose shard is full would be opened again for each value.
    options.set_table_cache_num_shard_bits(0);
    options.set_max_open_files(OPEN_FILES);
    options.set_max_file_opening_threads(1);
    options
}

/// Table options for a column of a database that is opened only for reading. Each open table keeps
/// its index, so they do not suit the [`KEY_COLUMNS`].
pub(in crate::store) fn table_for_lookups() -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    // A small cache suffices: rows are read in order, so only the latest blocks are used again.
    table.set_block_cache(&Cache::new_lru_cache(MIB));
    table
}

/// Lets the cache evict all parts of a partitioned index, whose size has no useful bound.
fn unpin_partitions(table: &mut BlockBasedOptions) {
    table.set_top_level_index_pinning_tier(BlockBasedTablePinningTier::None);
    table.set_partition_pinning_tier(BlockBasedTablePinningTier::None);
}

/// Options of a column. `overrides` replaces some of them, and has RocksDB's text format.
pub(super) fn column_options(
    column: Column,
    memory: &Memory,
    removals: &Removals,
    overrides: &str,
) -> Result<Options, rocksdb::Error> {
    const MEMTABLES_MAX: i32 = 3;
    let memtable_bytes = saturating_usize(memory.budget.memtable_bytes_max);
    let mut options = Options::default().get_options_from_string(UNCACHE_DELETED)?;
    if column == Column::Latest {
        options = with_options_of_latest(options, memtable_bytes)?;
    }
    if KEY_COLUMNS.contains(&column) {
        options = options.get_options_from_string(INDEX_COUNTS_AS_FILE)?;
    }
    if is_in_revision_order(column) {
        options = options.get_options_from_string(NEVER_REWRITTEN)?;
        options.set_compression_type(DBCompressionType::Lz4);
    } else {
        options.set_compression_per_level(&COMPRESSION);
    }
    options.set_block_based_table_factory(&table_options(column, &memory.cache));
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    options.set_write_buffer_size(memtable_bytes);
    options.set_level_zero_file_num_compaction_trigger(level_zero_files(column));
    limit_compactions(&mut options, memory.compactions);
    if !overrides.is_empty() {
        options = options.get_options_from_string(overrides)?;
    }
    // This must come last. `get_options_from_string` copies the pointer to the filter, but the copy
    // does not keep the filter alive.
    filter_compactions(&mut options, column, removals.clone());
    Ok(options)
}

fn is_in_revision_order(column: Column) -> bool {
    matches!(column, Column::Events | Column::Births | Column::Values)
}

/// Adds the options that speed up lookups and scans in `latest`.
fn with_options_of_latest(
    mut base: Options,
    memtable_bytes: usize,
) -> Result<Options, rocksdb::Error> {
    const WINDOW_ROWS: usize = 1024;
    const DELETES_IN_WINDOW: usize = 512;
    const DELETED_SHARE_OF_FILE: f64 = 0.5;
    let mut options = base.get_options_from_string(SORTED_LOOKUPS)?;
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_BYTES / memtable_bytes as f64);
    options.set_memtable_whole_key_filtering(true);
    // Rewrites a file soon if deletes make up half of it, or half of a window of consecutive rows.
    // Scans have to step over them until then.
    options.add_compact_on_deletion_collector_factory(
        WINDOW_ROWS,
        DELETES_IN_WINDOW,
        DELETED_SHARE_OF_FILE,
    );
    Ok(options)
}

/// The layout and the caching of a column's table files.
fn table_options(column: Column, cache: &Cache) -> BlockBasedOptions {
    const TABLE_FORMAT_VERSION: i32 = 5;
    const BLOOM_BITS_PER_KEY: f64 = 10.0;
    const ONE_FILTER_PER_BLOCK: bool = false;
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    unpin_partitions(&mut table);
    table.set_format_version(TABLE_FORMAT_VERSION);
    if column == Column::Values {
        // A read that does not fill the cache would not cache the index either, and would read it
        // for each value. So an open file keeps its index: about 10 bytes for each block.
        table.set_cache_index_and_filter_blocks(false);
        table.set_block_size(VALUE_BLOCK_BYTES);
        table.set_index_block_restart_interval(INDEX_RESTART_INTERVAL);
    } else {
        table.set_cache_index_and_filter_blocks(true);
        table.set_block_size(BLOCK_BYTES);
    }
    if KEY_COLUMNS.contains(&column) {
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_metadata_block_size(INDEX_PARTITION_BYTES);
    }
    if column == Column::Latest {
        table.set_bloom_filter(BLOOM_BITS_PER_KEY, ONE_FILTER_PER_BLOCK);
    }
    table
}

/// The number of files in level 0 at which a column is compacted.
fn level_zero_files(column: Column) -> i32 {
    const ROCKSDB_DEFAULT: i32 = 4;
    /// `history` is small and seldom read, and each compaction writes all of it.
    const FILES_FOR_HISTORY: i32 = 12;
    match column {
        Column::Latest => FILES_FOR_READS.into(),
        Column::History => FILES_FOR_HISTORY,
        _ => ROCKSDB_DEFAULT,
    }
}

/// Turns periodic compactions off, and makes the others fit into their share of the free space.
fn limit_compactions(options: &mut Options, compactions: Compactions) {
    // With a compaction filter, RocksDB would rewrite all files every 30 days, and the next backup
    // would upload them again.
    options.set_periodic_compaction_seconds(0);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_target_file_size_base(compactions.file_bytes);
    options.set_max_compaction_bytes(compactions.bytes_each);
    // The limit above does not apply to the compaction of a flushed file, whose keys may overlap
    // the whole base level. So the base level itself is kept to half of the limit.
    options.set_max_bytes_for_level_base(compactions.bytes_each / 2);
}

fn filter_compactions(options: &mut Options, column: Column, removals: Removals) {
    match column {
        Column::History => {
            options.set_compaction_filter("released-history", move |_level, key, _row| {
                let until = removals.history_until.load(Ordering::Relaxed);
                let ended_at = codec::split_history_key(key).map(|(_, ended_at)| ended_at.main);
                decide(ended_at.is_some_and(|ended_at| ended_at <= until))
            });
        }
        Column::Values => {
            options.set_compaction_filter("garbage", move |_level, key, _row| {
                let values = removals.values.read();
                decide(values.binary_search_by(|other| other[..].cmp(key)).is_ok())
            });
        }
        _ => {}
    }
}

fn decide(is_removed: bool) -> Decision {
    if is_removed { Decision::Remove } else { Decision::Keep }
}
