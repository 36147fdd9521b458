//! Reads applied entries of the raft log for the sidecar, which uploads them for point-in-time
//! recovery.
//!
//! Only the consensus thread may read the log. It reads a small batch, as it would for a follower.
//! The requesting thread then adds the revision and the time of each entry.

use bytes::Bytes;
use metastore_domain::Fault;

use super::reader::Reader;
use crate::raft::{Committed, payload};
use crate::store::Provenance;
use crate::store::snapshot::entry_revisions;

/// The consensus thread's response to a [`LogRead`].
#[derive(Debug, Default)]
pub struct LogBatch {
    pub entries: Vec<Committed>,
    /// The term of the entry before the first one; 0 without entries.
    pub previous_term: u64,
    /// The oldest entry that the log has.
    pub first_index: u64,
    pub applied_index: u64,
    /// The revision after the entry `applied_index`.
    pub revision: i64,
}

/// A request for the applied entries from `from_index` on.
pub struct LogRead {
    pub from_index: u64,
    /// Runs on the consensus thread, and must not wait.
    pub respond: Box<dyn FnOnce(Result<LogBatch, Fault>) + Send>,
}

impl std::fmt::Debug for LogRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogRead").field("from_index", &self.from_index).finish()
    }
}

/// An entry with its place in the history of the store.
#[derive(Debug)]
pub struct DatedEntry {
    pub index: u64,
    pub term: u64,
    /// The store's revision after this entry. `None` if the entry was applied before the member
    /// began to keep the log for backups.
    pub revision: Option<i64>,
    /// The wall-clock time that the leader recorded in the entry, if any.
    pub unix_ms: Option<i64>,
    pub payload: Bytes,
}

impl Reader {
    /// Adds the revision and the time to each entry. The entries must have consecutive indexes.
    pub fn date(&self, entries: Vec<Committed>) -> Result<Vec<DatedEntry>, Fault> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(Vec::new());
        };
        let reads = self.store.engine().newest();
        let revisions = entry_revisions::read(reads, first.index..=last.index)?;
        let dated = entries.into_iter().zip(revisions).map(|(entry, revision)| {
            let Committed { index, term, payload } = entry;
            DatedEntry { index, term, revision, unix_ms: payload::time_of_day(&payload), payload }
        });
        Ok(dated.collect())
    }

    /// Where a restore has taken the data from. This reads from the disk.
    pub fn provenance(&self) -> Result<Provenance, Fault> {
        Provenance::read(self.store.engine().newest())
    }
}
