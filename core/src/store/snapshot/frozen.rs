//! Opens a RocksDB checkpoint read-only for long reads, and summarizes a store's contents. It also
//! reads the revision and the role of a store that this process has not opened.
//!
//! A RocksDB snapshot is not suitable for a long read: [`crate::store::Store::reclaim`] removes
//! compacted rows even from a snapshot, and the snapshot's cursors keep memtables in memory and
//! push other blocks out of the cache.

use std::path::Path;

use metastore_domain::Fault;
use rocksdb::DB;

use super::checkpoint::Checkpoint;
use crate::store::columns::Column;
use crate::store::engine::rocks::RocksEngine;
use crate::store::engine::rocks_errors::fault;
use crate::store::engine::rocks_options::{for_reading, table_for_lookups};
use crate::store::engine::{Reads, manifest};
use crate::store::read::hash::{KvHash, hash_kv};
use crate::store::read::role::standby;
use crate::store::read::rows::Rows;
use crate::store::read::users;
use crate::store::state::StateRow;

/// An open checkpoint. Its rows do not change, whatever the store writes or compacts afterwards.
#[derive(Debug)]
pub struct Frozen {
    /// Declared first, so that it is closed before its files are removed.
    engine: RocksEngine,
    checkpoint: Checkpoint,
}

fn open_for_reading(path: &Path) -> Result<RocksEngine, Fault> {
    manifest::warn_if_too_large(path);
    let mut options = for_reading();
    // The kernel would not read ahead otherwise.
    options.set_advise_random_on_open(false);
    let columns = Column::ALL.map(|column| {
        let mut options = options.clone();
        if column == Column::Values {
            options.set_block_based_table_factory(&table_for_lookups());
        }
        (column.name(), options)
    });
    let fail_if_wal_exists = false;
    let db = DB::open_cf_with_opts_for_read_only(&options, path, columns, fail_if_wal_exists);
    Ok(RocksEngine::read_only(db.map_err(|error| fault(path, &error))?))
}

/// Reads the revision from the files in the directory `state_dir`. It changes no file, so another
/// process may have the store open.
pub fn flushed_revision(state_dir: &Path) -> Result<i64, Fault> {
    Ok(StateRow::read(&open_for_reading(state_dir)?)?.revision)
}

/// Whether the files in the directory `state_dir` belong to a standby, a live copy of another
/// cluster. Log entries that the files do not include yet may have changed that role.
pub fn was_standby(state_dir: &Path) -> Result<bool, Fault> {
    Ok(standby(&open_for_reading(state_dir)?)?.is_some())
}

impl Frozen {
    pub fn open(checkpoint: Checkpoint) -> Result<Self, Fault> {
        Ok(Self { engine: open_for_reading(checkpoint.path())?, checkpoint })
    }

    pub fn reads(&self) -> &dyn Reads {
        &self.engine
    }

    /// The directory of the checkpoint. Dropping `self` removes it with all its contents.
    pub fn path(&self) -> &Path {
        self.checkpoint.path()
    }
}

/// A summary of the rows in a backup. A restored store is verified by comparing its summary with
/// the backup's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub state: StateRow,
    /// HashKV at the newest revision.
    pub keys: KvHash,
    pub users: users::Digest,
}

impl Summary {
    /// Summarizes a store that is not being written to. This reads all keys, unless `known`, an
    /// earlier hash of the same store, is still current.
    pub fn of(reads: &dyn Reads, known: Option<KvHash>) -> Result<Self, Fault> {
        let state = StateRow::read(reads)?;
        let StateRow { revision, compacted, .. } = state;
        let keys = match known.filter(|it| (it.revision, it.compacted) == (revision, compacted)) {
            Some(known) => known,
            None => hash_kv(&Rows::new(reads), revision, compacted)?,
        };
        Ok(Self { state, keys, users: users::digest(reads)? })
    }
}
