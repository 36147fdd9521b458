//! The interface of the storage engine: sorted rows in columns, written in atomic batches.
//!
//! An engine has no write-ahead log, because the raft log serves as one. So a write goes to memory
//! and becomes durable with the next flush; what a crash loses is applied again from the raft log.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use metastore_domain::{Fault, Order};

use crate::store::batch::Batch;
use crate::store::columns::Column;

/// Sorted rows. An error is a [`Fault`]: the member stops.
///
/// Functions whose names begin with `drop` remove rows from the disk permanently, even from RocksDB
/// snapshots, and no crash brings them back. So the record of the compaction that allows the
/// removal must be durable before such a call.
pub trait Engine: Send + Sync {
    /// Writes the whole batch or nothing. Readers see it on return. It becomes durable when all
    /// columns are flushed, which the engine may do by itself, and never before an earlier batch.
    fn write(&self, batch: &Batch) -> Result<(), Fault>;

    /// Returns when everything that was written before the call is durable.
    fn flush(&self) -> Result<(), Fault>;

    /// Reads a row as a crash at this moment would leave it.
    fn get_durable(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// Returns a reader of the newest rows. Two of its reads may see different moments.
    fn newest(&self) -> &dyn Reads;

    /// Reads the newest value of a row from the engine's own memory. Returns [`NotCached`] if that
    /// would require a file read, even one that the kernel's page cache could serve.
    fn get_cached(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, NotCached> {
        self.newest().get_pinned(column, key).map_err(|_fault| NotCached)
    }

    /// Returns a reader whose reads all see the rows of this moment, except hidden writes.
    fn snapshot(&self) -> Box<dyn Reads + '_>;

    /// Hides the following writes until [`Self::show_writes`]. Meanwhile, [`Self::snapshot`] shows
    /// the rows as they are now, and [`Self::checkpoint`] waits. Hidden writes still reach
    /// [`Self::newest`], and may become durable.
    fn hide_writes(&self);

    fn show_writes(&self);

    /// Allows the engine to drop the rows of `history` whose versions were overwritten or deleted
    /// at or before `revision`.
    fn release_history(&self, revision: i64);

    /// Drops all rows that [`Self::release_history`] allows. Returns when they are gone. Works with
    /// low priority, one file after the other.
    fn drop_released_history(&self) -> Result<(), Fault>;

    /// Drops the files that contain only keys up to and including `last`. Such rows may remain in a
    /// file that also contains later keys.
    fn drop_until(&self, column: Column, last: &[u8]) -> Result<(), Fault>;

    /// The files of a column.
    fn files(&self, column: Column) -> Result<Vec<TableFile>, Fault>;

    /// The files that are most worth having in a page cache of this size, the most useful first.
    fn files_to_warm(&self, _bytes_max: u64) -> Vec<PathBuf> {
        Vec::new()
    }

    /// The size of the largest file that a rewrite makes. The volume keeps that much space free.
    fn file_bytes_max(&self) -> u64 {
        u64::MAX
    }

    /// Rewrites a file without the rows of `keys`, which must be in ascending order. If the key
    /// range of `file` covers several files, they are merged. Returns `false` if the rewrite has
    /// failed, as on a full disk.
    fn drop_rows(&self, column: Column, file: &TableFile, keys: Vec<Bytes>) -> Result<bool, Fault>;

    /// Frees space by rewriting, in all columns, the files that contain deleted rows or whose
    /// compaction was deferred. An engine without files has nothing to do.
    fn reclaim_deleted(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Rewrites the files of a column that contain many tombstones, which scans have to step over.
    /// A busy store leaves that to its usual compactions.
    fn compact_tombstones(&self, _column: Column) -> Result<(), Fault> {
        Ok(())
    }

    /// Merges one run of small files. Returns `false` if there is none, or the merge has failed.
    fn merge_small_files(&self) -> bool {
        false
    }

    /// Reads every block of every column from the disk, and checks it. Damage is a fault of the
    /// kind `DamagedRows`. Takes as long as reading all files does; reads and writes continue
    /// meanwhile. An engine whose rows cannot be damaged has nothing to do.
    fn verify(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Sizes the engine's cache and its memory for new rows by the data that it has now, and
    /// adjusts its compactions to the mix of reads and writes.
    fn tune(&self) {}

    /// Bytes in files and in memory.
    fn physical_bytes(&self) -> u64;

    /// Creates a directory of hard links to the store's current files.
    fn checkpoint(&self, _path: &Path) -> Result<(), Fault> {
        Err(Fault::system("this store has no files"))
    }

    /// Bytes that are only in memory.
    fn unflushed_bytes(&self) -> u64 {
        0
    }

    /// Reports whether writes are held up, and how often background work has failed.
    fn stall(&self) -> Stall {
        Stall { is_stopped: false, failures: 0 }
    }
}

/// Whether the engine holds up writes, and whether its background work has failed.
#[derive(Debug, Clone, Copy)]
pub struct Stall {
    /// Writes wait for the disk.
    pub is_stopped: bool,
    /// The number of errors of background work since the start.
    pub failures: u64,
}

/// A table (SST) file, which contains a key range of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableFile {
    /// The lowest key.
    pub first: Bytes,
    /// The highest key.
    pub last: Bytes,
    /// May be an estimate.
    pub rows: u64,
    pub bytes: u64,
}

/// A row that the engine keeps in memory until this is dropped.
pub type Pinned<'r> = Box<dyn AsRef<[u8]> + 'r>;

/// Only a read of the files can tell whether the row exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotCached;

/// The kind of reader for which values are read ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A watcher. Its reads have priority, because a watcher that reads more slowly than clients
    /// write never catches up.
    Events,
    /// A Range request.
    List,
}

/// Reads of rows.
pub trait Reads {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// As [`Self::get`], without a copy of the row if the engine can lend it.
    fn get_pinned(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, Fault> {
        Ok(self.get(column, key)?.map(|row| Box::new(row) as _))
    }

    /// The rows of `keys`, in the same order. The keys must ascend, without repetitions.
    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        keys.iter().map(|key| self.get(column, key)).collect()
    }

    /// As [`Self::get_many`], without copies if the engine can lend the rows. Rows of `values` are
    /// not cached: a list or a watch reads each of them once.
    fn get_many_pinned(
        &self,
        column: Column,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<Pinned<'_>>>, Fault> {
        let rows = self.get_many(column, keys)?.into_iter();
        Ok(rows.map(|row| row.map(|row| Box::new(row) as _)).collect())
    }

    /// Announces that the rows of `values` with these keys are read next, in this order. It does
    /// not wait for them.
    fn read_ahead(&self, _values: &[&[u8]], _purpose: Purpose) {}

    /// An ascending cursor over the keys from `from` (inclusive) to `to` (exclusive). It starts on
    /// the first of these keys.
    fn cursor<'r>(
        &'r self,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        self.cursor_in(Order::Ascending, column, from, to)
    }

    /// Like [`Self::cursor`], but it adds nothing to the cache, so it suits reading much of a
    /// column once. Rows that are dropped after the call stay visible to the cursor, and keep their
    /// disk space until the cursor is dropped.
    fn scan<'r>(
        &'r self,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        self.cursor(column, from, to)
    }

    /// Like [`Self::cursor`], in the given order. It starts on the first key in that order.
    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault>;

    /// The directory of the rows, if they are in files. A long read may put a scratch file there.
    fn directory(&self) -> Option<&Path> {
        None
    }
}

/// A position in a column. "Next" and "after" are meant in the order of the cursor.
pub trait Cursor {
    /// The key and the value under the cursor, or `None` after the last row.
    fn row(&self) -> Option<(&[u8], &[u8])>;

    /// Moves to the next row.
    fn advance(&mut self) -> Result<(), Fault>;

    /// Moves to the first row at or after `key`.
    fn seek(&mut self, key: &[u8]) -> Result<(), Fault>;
}
