//! [`Store`], the handle through which other modules read and write one member's data.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use bytes::Bytes;
use metastore_domain::Fault;

use super::codec;
use super::columns::Column;
use super::engine::Engine;
use super::kept::Readers;
use super::read::counts::Counts;
use super::read::prefetch::Prefetched;
use super::read::rows::Rows;

/// A handle on the rows in RocksDB. All clones share the same rows.
#[derive(Clone)]
pub struct Store {
    engine: Arc<dyn Engine>,
    counts: Arc<Counts>,
    /// The readers that a compaction waits for before it removes rows.
    pub(super) readers: Arc<Readers>,
    /// [`Self::reclaim`] scans for unreadable values whenever enough history has been compacted.
    /// This is the total of compacted bytes at its last complete scan, or 0 after a start.
    pub(super) compacted_bytes_at_last_scan: Arc<AtomicI64>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Store")
    }
}

impl Store {
    pub fn new(engine: Arc<dyn Engine>) -> Self {
        Self {
            engine,
            counts: Arc::default(),
            readers: Arc::default(),
            compacted_bytes_at_last_scan: Arc::default(),
        }
    }

    pub fn engine(&self) -> &dyn Engine {
        self.engine.as_ref()
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Reads the newest rows, without a RocksDB snapshot: two reads may see different states,
    /// unless the caller is the thread that writes.
    pub fn newest(&self) -> Rows<'_> {
        Rows::new(self.engine.newest())
    }

    /// Whether the newest version of `key`, with its value, can be read without reading a file.
    pub fn is_cached(&self, key: &[u8]) -> bool {
        let Ok(row) = self.engine.get_cached(Column::Latest, key) else { return false };
        let version = row.as_ref().and_then(|row| codec::decode_row(key, (**row).as_ref()));
        // If the key does not exist or its row does not decode, there is no value to read.
        let Some(version) = version else { return true };
        // A large value is stored in a separate row, which must be cached too.
        let position = codec::encode_position(version.modified);
        version.is_whole()
            || matches!(self.engine.get_cached(Column::Values, &position), Ok(Some(_)))
    }

    /// Reads the live versions of many keys at once. The result is valid until the next write, so a
    /// thread other than the writer may use it only for an estimate.
    pub fn prefetch(&self, keys: Vec<Bytes>) -> Result<Prefetched, Fault> {
        let prefetched = Prefetched::of(keys);
        prefetched.complete(self.engine.newest())?;
        Ok(prefetched)
    }

    /// Runs `read` on a RocksDB snapshot. `read` must be short, because RocksDB keeps all rows of
    /// the snapshot, including rows that are deleted in the meantime.
    pub fn at_one_moment<T>(&self, read: impl FnOnce(&Rows<'_>) -> T) -> T {
        let snapshot = self.engine.snapshot();
        // The rows come from the snapshot. The newest rows are passed only for use with `counts`.
        read(&Rows::counted(snapshot.as_ref(), &self.counts, self.engine.newest()))
    }
}
