//! Reads the rows of a checkpoint, and summarizes them.
//!
//! A RocksDB snapshot would not do for a long read: [`crate::store::Store::reclaim`] removes rows
//! from it, and its cursors keep memtables in memory and push other blocks out of the cache.

use std::path::Path;

use metastore_domain::Fault;
use rocksdb::{BlockBasedOptions, Cache, DB};

use super::checkpoint::Checkpoint;
use crate::store::columns::Column;
use crate::store::engine::rocks::{RocksEngine, fault};
use crate::store::engine::rocks_options::for_reading;
use crate::store::engine::{Reads, manifest};
use crate::store::read::hash::{KvHash, hash_kv};
use crate::store::read::role::role;
use crate::store::read::rows::Rows;
use crate::store::read::users;
use crate::store::state::StateRow;

/// Rows are read in their order, so only the newest blocks are used again.
const CACHE_BYTES: usize = 1 << 20;

/// The rows of one moment, whatever the store writes or compacts afterwards.
#[derive(Debug)]
pub struct Frozen {
    /// Declared first, so that it is closed before its files are removed.
    engine: RocksEngine,
    checkpoint: Checkpoint,
}

fn open_for_reading(path: &Path) -> Result<RocksEngine, Fault> {
    manifest::warn_if_too_large(path);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
    let mut options = for_reading();
    options.set_block_based_table_factory(&table);
    // The kernel would not read ahead otherwise.
    options.set_advise_random_on_open(false);
    let columns = Column::ALL.map(|column| (column.name(), options.clone()));
    let db = DB::open_cf_with_opts_for_read_only(&options, path, columns, false);
    Ok(RocksEngine::read_only(db.map_err(|error| fault(path, &error))?))
}

/// The revision in the files of a store. Changes none of them, so another process may have it open.
pub fn flushed_revision(state: &Path) -> Result<i64, Fault> {
    Ok(StateRow::read(&open_for_reading(state)?)?.revision)
}

/// Whether the files of a store are those of a standby. The log may have a later role.
pub fn was_standby(state: &Path) -> Result<bool, Fault> {
    Ok(role(&open_for_reading(state)?)?.is_some())
}

impl Frozen {
    pub fn open(checkpoint: Checkpoint) -> Result<Self, Fault> {
        Ok(Self { engine: open_for_reading(checkpoint.path())?, checkpoint })
    }

    pub fn reads(&self) -> &dyn Reads {
        &self.engine
    }

    /// The directory of the checkpoint. It is removed with all that is in it.
    pub fn path(&self) -> &Path {
        self.checkpoint.path()
    }
}

/// What the rows of a backup are: the numbers by which a restored store is compared with them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub state: StateRow,
    /// HashKV at the newest revision.
    pub keys: KvHash,
    pub users: users::Digest,
}

impl Summary {
    /// Reads all keys of a store that is not being written to. `known` is an earlier hash of the
    /// same store. It is taken if no key has changed since.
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
