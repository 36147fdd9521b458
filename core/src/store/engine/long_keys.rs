//! Gives the files of a column another layout while the column contains many long keys.
//!
//! A table's index contains a key for each block, without the part that follows the first
//! difference to the next block. If neighbouring keys of 16 KiB differ only at their end, the index
//! is therefore as large as the data. RocksDB builds it in memory.
//!
//! The layout for long keys has larger blocks and smaller files. It makes lookups slower, so it is
//! chosen only if the indexes show that it is needed. Each file states its own layout, so every
//! release reads both.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::{ColumnFamily, DB, LiveFile};

use super::rocks_options::{BLOCK_BYTES, KEY_COLUMNS};
use crate::store::batch::WriteRef;
use crate::store::columns::Column;

/// A key, or an entry of an index, is long above this size.
const LONG_BYTES: u64 = 512;
/// A column gets the layout for long keys when the indexes of one level have this size, and their
/// average entry is long.
const INDEX_BYTES_TO_ENTER: u64 = 4 << 20;
/// It keeps the layout while the indexes of one level have this size, and their average entry is
/// half as long. The layout itself makes an index up to 128 times smaller.
const INDEX_BYTES_TO_STAY: u64 = INDEX_BYTES_TO_ENTER / 128;
/// The indexes are checked whenever this many bytes of long keys have been written.
const WRITTEN_BYTES_PER_CHECK: usize = 4 << 20;
/// They are also checked once after the start, and at this interval if there are long keys.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A larger block would shrink the index further, but each lookup of a batch holds one block.
const LONG_BLOCK_BYTES: usize = 128 << 10;
/// The target size of a file, including its uncompressed index. A compaction holds that index in
/// memory twice. Smaller files would cost more memory for their first and last keys.
const LONG_FILE_BYTES: u64 = 16 << 20;
const LEVELS: usize = 7;

/// The layouts of the columns of one database.
#[derive(Debug, Default)]
pub(super) struct LongKeys {
    /// The target size of a file in the usual layout.
    usual_file_bytes: u64,
    /// The bytes of long keys that were written since the database was opened.
    written_bytes: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The columns that have the layout for long keys.
    long_columns: Vec<Column>,
    next_check: Option<Instant>,
}

/// The indexes of all files in one level of a column.
#[derive(Debug, Clone, Copy)]
struct Indexes {
    bytes: u64,
    entries: u64,
}

/// The length of the key that `write` adds to an index at most, or 0 if that key is not long.
pub(super) fn bytes_in(write: &WriteRef<'_>) -> usize {
    match write {
        WriteRef::Put { key, .. } | WriteRef::Delete { key } if key.len() as u64 > LONG_BYTES => {
            key.len()
        }
        _ => 0,
    }
}

impl LongKeys {
    /// Continues with the layouts that the database at `path` had last, because compactions begin
    /// as soon as it is open. They are taken from RocksDB's `OPTIONS` file. If that is outdated,
    /// the first check corrects them. A backup lacks the file, so that check is then due at once.
    pub(super) fn as_recorded(path: &Path, usual_file_bytes: u64) -> Self {
        let options = newest_options_file(path);
        let delay = if options.is_some() { CHECK_INTERVAL } else { Duration::ZERO };
        let options = options.unwrap_or_default();
        let long_columns = KEY_COLUMNS.into_iter().filter(|it| has_long_blocks(&options, *it));
        let state = State {
            long_columns: long_columns.collect(),
            next_check: Some(Instant::now() + delay),
        };
        Self { usual_file_bytes, written_bytes: AtomicUsize::new(0), state: Mutex::new(state) }
    }

    /// The options in which the layout of `column` differs from the usual one, as RocksDB's text.
    pub(super) fn options_of(&self, column: Column) -> String {
        if !self.state.lock().long_columns.contains(&column) {
            return String::new();
        }
        self.layout(true).map(|(name, value)| format!("{name}={value}")).join(";")
    }

    /// Whether the column of `file` has the layout for long keys.
    pub(super) fn are_in(&self, file: &LiveFile) -> bool {
        self.state.lock().long_columns.iter().any(|it| it.name() == file.column_family_name)
    }

    /// Counts the long keys of a batch. The writer checks the indexes itself, because a restore has
    /// no background thread that would.
    pub(super) fn record_write(&self, db: &DB, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let before = self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before % WRITTEN_BYTES_PER_CHECK + bytes >= WRITTEN_BYTES_PER_CHECK {
            self.check(db);
        }
    }

    pub(super) fn check_if_due(&self, db: &DB) {
        if self.state.lock().next_check.is_some_and(|it| it <= Instant::now()) {
            self.check(db);
        }
    }

    /// Chooses the layout of each column. It applies to the files that are written from now on.
    fn check(&self, db: &DB) {
        for column in KEY_COLUMNS {
            let Some(family) = db.cf_handle(column.name()) else { continue };
            // This may read from the disk, so the lock is not held yet.
            let Some(levels) = read_indexes(db, family) else { continue };
            let mut state = self.state.lock();
            let was_long = state.long_columns.contains(&column);
            let is_long = levels.iter().any(|level| level.needs_long_layout(was_long));
            if is_long == was_long {
                continue;
            }
            state.long_columns.retain(|it| *it != column);
            if is_long {
                state.long_columns.push(column);
            }
            self.set_layout(db, family, is_long);
            tracing::info!(
                column = column.name(),
                has_long_keys = is_long,
                "new table files get another layout, because the length of the keys has changed"
            );
        }
        let mut state = self.state.lock();
        let may_change = !state.long_columns.is_empty()
            || self.written_bytes.load(Ordering::Relaxed) >= WRITTEN_BYTES_PER_CHECK;
        state.next_check = may_change.then(|| Instant::now() + CHECK_INTERVAL);
    }

    fn set_layout(&self, db: &DB, family: &ColumnFamily, is_long: bool) {
        let layout = self.layout(is_long);
        let options = layout.each_ref().map(|(name, value)| (*name, value.as_str()));
        // RocksDB applies the options even if it cannot write its `OPTIONS` file.
        if let Err(error) = db.set_options_cf(family, &options) {
            tracing::debug!(%error, "RocksDB cannot record a changed option");
        }
    }

    /// The names and values of RocksDB's options for a layout.
    fn layout(&self, is_long: bool) -> [(&'static str, String); 2] {
        let block_bytes = if is_long { LONG_BLOCK_BYTES } else { BLOCK_BYTES };
        let table = format!("{{block_size={block_bytes}}}");
        let file_bytes_max = if is_long { LONG_FILE_BYTES } else { u64::MAX };
        let file_bytes = self.usual_file_bytes.min(file_bytes_max);
        [("block_based_table_factory", table), ("target_file_size_base", file_bytes.to_string())]
    }
}

impl Indexes {
    const fn needs_long_layout(self, has_long_layout: bool) -> bool {
        if has_long_layout {
            self.bytes >= INDEX_BYTES_TO_STAY && self.bytes > self.entries * LONG_BYTES / 2
        } else {
            self.bytes >= INDEX_BYTES_TO_ENTER && self.bytes > self.entries * LONG_BYTES
        }
    }
}

/// The indexes of each level, or `None` if a file cannot be read. RocksDB reports them only as
/// text, such as `# data blocks=7; index block size (user-key? 0, delta-value? 0)=93; `.
fn read_indexes(db: &DB, family: &ColumnFamily) -> Option<Vec<Indexes>> {
    let of_level = |level| {
        let name = format!("rocksdb.aggregated-table-properties-at-level{level}");
        let text = db.property_value_cf(family, name.as_str()).ok()??;
        let number = |name: &str| {
            let property = text.split("; ").find(|it| it.starts_with(name))?;
            property.rsplit_once('=')?.1.parse().ok()
        };
        Some(Indexes { bytes: number("index block size")?, entries: number("# data blocks=")? })
    };
    (0..LEVELS).map(of_level).collect()
}

fn newest_options_file(path: &Path) -> Option<String> {
    let numbered = fs::read_dir(path).ok()?.flatten().filter_map(|file| {
        let number: u64 = file.file_name().to_str()?.strip_prefix("OPTIONS-")?.parse().ok()?;
        Some((number, file.path()))
    });
    let (_, newest) = numbered.max()?;
    fs::read_to_string(newest).ok()
}

/// Whether the text of an `OPTIONS` file gives `column` the blocks for long keys.
fn has_long_blocks(options: &str, column: Column) -> bool {
    let setting = format!("block_size={LONG_BLOCK_BYTES}");
    let heading = format!("[TableOptions/BlockBasedTable \"{}\"]", column.name());
    let section = options.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
    section.take_while(|line| !line.starts_with('[')).any(|line| line == setting)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::engine::rocks::{OpenMode, RocksEngine};
    use crate::store::engine::rocks_options::for_reading;
    use crate::store::{Batch, Engine};

    /// A column with a Bloom filter, and one with a compaction filter.
    const WRITTEN: [Column; 2] = [Column::Latest, Column::History];

    /// Each pair of keys differs only in its last byte.
    fn key(number: u32, bytes: usize) -> Vec<u8> {
        [&(number / 2).to_be_bytes()[..], &vec![7; bytes - 5], &[number as u8 % 2]].concat()
    }

    /// Writes the keys to [`WRITTEN`], with a flush after every 1,000.
    fn write(engine: &RocksEngine, numbers: std::ops::Range<u32>, key_bytes: usize) {
        for number in numbers {
            let mut batch = Batch::default();
            for column in WRITTEN {
                batch.put(column, &[&key(number, key_bytes)], &[b"row"]);
            }
            engine.write(&batch).unwrap();
            if number % 1000 == 999 {
                engine.flush().unwrap();
            }
        }
    }

    fn long_columns(path: &Path) -> Vec<Column> {
        LongKeys::as_recorded(path, 0).state.into_inner().long_columns
    }

    fn index_bytes(path: &Path) -> u64 {
        let db = DB::open_cf_for_read_only(&for_reading(), path, ["latest"], false).unwrap();
        let levels = read_indexes(&db, db.cf_handle("latest").unwrap()).unwrap();
        levels.iter().map(|level| level.bytes).sum()
    }

    #[test]
    fn long_keys_get_small_indexes_also_after_a_restart() {
        const KEY_BYTES: usize = 16 << 10;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let engine = RocksEngine::open(&path, OpenMode::Create, 8 << 20).unwrap();
        write(&engine, 0..2000, KEY_BYTES);
        drop(engine);
        assert_eq!(long_columns(&path), WRITTEN);
        let before = index_bytes(&path);

        let engine = RocksEngine::open(&path, OpenMode::Existing, 8 << 20).unwrap();
        assert_eq!(long_columns(&path), WRITTEN);
        write(&engine, 2000..4000, KEY_BYTES);
        for number in (0..4000).step_by(97) {
            let found = engine.newest().get(Column::Latest, &key(number, KEY_BYTES)).unwrap();
            assert!(found.is_some(), "{number}");
        }
        engine.verify().unwrap();
        drop(engine);
        let added = index_bytes(&path).saturating_sub(before);
        assert!(added < 2000 * KEY_BYTES as u64 / 8, "{added} bytes of indexes");
    }

    #[test]
    fn the_usual_layout_returns_when_the_long_keys_are_gone() {
        const KEY_BYTES: usize = 16 << 10;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let engine = RocksEngine::open(&path, OpenMode::Create, 8 << 20).unwrap();
        write(&engine, 0..2000, KEY_BYTES);
        for column in WRITTEN {
            engine.drop_until(column, &[0xff]).unwrap();
        }
        assert_eq!(long_columns(&path), WRITTEN);
        // These keys cause a check, and stay in the memtable.
        write(&engine, 0..300, KEY_BYTES);
        assert_eq!(long_columns(&path), []);
    }

    #[test]
    fn a_few_long_keys_or_many_short_ones_keep_the_usual_layout() {
        assert!(!Indexes { bytes: 1 << 20, entries: 64 }.needs_long_layout(false));
        for has_long_layout in [false, true] {
            let short = Indexes { bytes: 200_000_000, entries: 1_000_000 };
            assert!(!short.needs_long_layout(has_long_layout));
        }
    }
}
