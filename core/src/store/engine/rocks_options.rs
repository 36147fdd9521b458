//! The options of RocksDB: memory, files, and which rows its compactions remove.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use metastore_proto::free_space::{keep_free_bytes, rewriting_bytes};
use parking_lot::RwLock;
use rocksdb::compaction_filter::Decision;
use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, LogLevel, Options};

use crate::store::codec;
use crate::store::columns::Column;

const MIB: usize = 1 << 20;
/// Memory for rows that are not flushed, of all columns together. They are flushed when it is
/// nearly full. A restart after a crash applies again what was in it.
const MEMTABLE_BYTES: usize = 48 * MIB;
/// Until a compaction is finished, the disk has its old files and its new ones. So it takes at most
/// 8 files, which together fit into the space that core keeps free for it: 1 to 64 MiB each.
const FILES_OF_COMPACTION: u64 = 8;
/// For a volume below 40 MiB, or one whose size is not known.
const COMPACTION_BYTES_MIN: u64 = 8 << 20;
/// Four times the default of RocksDB: a scan looks up a quarter of the blocks.
const BLOCK_BYTES: usize = 16 << 10;
/// The part of a memtable for its Bloom filter, which tells that a key is not there without a
/// search.
const MEMTABLE_BLOOM: f64 = 0.02;
/// Lets a sorted read of many keys continue from the position of the last one. The crate has no
/// function for this option.
const SORTED_LOOKUPS: &str = "memtable_batch_lookup_optimization=true";
/// Stops RocksDB from writing each file of the last level a second time to remove its sequence
/// numbers. For columns in the order of revisions that would be a waste: their files are deleted
/// whole. The value is a delay in seconds. The crate has no function for this option.
const NEVER_REWRITTEN: &str = "bottommost_file_compaction_delay=4294967295";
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

/// The rows that compactions remove. The engine changes it, and the filters of two columns read it.
#[derive(Debug, Clone, Default)]
pub(super) struct Removals {
    /// Rows of `history` go when their version ended at or before this revision.
    pub history_until: Arc<AtomicI64>,
    /// Rows of `values` go when their key is in this list, which ascends.
    pub values: Arc<RwLock<Vec<Bytes>>>,
}

/// Options of the whole database.
pub(super) fn of_database(is_new: bool) -> Options {
    let mut options = Options::default();
    options.create_if_missing(is_new);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_db_write_buffer_size(MEMTABLE_BYTES);
    options.set_paranoid_checks(true);
    options.set_bytes_per_sync(1 << 20);
    options.set_max_background_jobs(2);
    options.set_max_open_files(512);
    // The log file of RocksDB itself.
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(MIB);
    options.set_stats_dump_period_sec(0);
    options
}

/// Options of a column. `volume` is the size of the volume in bytes.
pub(super) fn of_column(
    column: Column,
    cache: &Cache,
    removals: &Removals,
    volume: u64,
) -> Result<Options, rocksdb::Error> {
    let mut options = Options::default();
    if matches!(column, Column::Latest) {
        options = options.get_options_from_string(SORTED_LOOKUPS)?;
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM);
        options.set_memtable_whole_key_filtering(true);
    }
    if matches!(column, Column::Events | Column::Births | Column::Values) {
        options = options.get_options_from_string(NEVER_REWRITTEN)?;
    }
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_format_version(5);
    table.set_block_size(BLOCK_BYTES);
    if matches!(column, Column::Latest) {
        table.set_bloom_filter(10.0, false);
        // Rewrites a file soon when many of its keys were deleted. Scans have to step over them
        // until then.
        options.add_compact_on_deletion_collector_factory(1024, 512, 0.5);
    }
    options.set_block_based_table_factory(&table);
    options.set_max_write_buffer_number(3);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    let level_zero = match column {
        // A range scan reads every file of level 0.
        Column::Latest => 2,
        // The column is small and seldom read, and each compaction writes all of it.
        Column::History => 12,
        _ => 4,
    };
    options.set_level_zero_file_num_compaction_trigger(level_zero);
    options.set_level_compaction_dynamic_level_bytes(true);
    let compaction_bytes = rewriting_bytes(keep_free_bytes(volume)).max(COMPACTION_BYTES_MIN);
    options.set_target_file_size_base(compaction_bytes / FILES_OF_COMPACTION);
    options.set_max_compaction_bytes(compaction_bytes);
    // That bound does not hold for a flushed file. Its keys may lie anywhere, and then all of the
    // next level is written again.
    options.set_max_bytes_for_level_base(compaction_bytes / 2);
    match column {
        Column::Events | Column::Births | Column::Values => {
            options.set_compression_type(DBCompressionType::Lz4);
        }
        _ => options.set_compression_per_level(&COMPRESSION),
    }
    let removals = removals.clone();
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
    Ok(options)
}

fn decide(is_removed: bool) -> Decision {
    if is_removed { Decision::Remove } else { Decision::Keep }
}
