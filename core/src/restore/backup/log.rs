//! Applies the stored log to the rows of a backup.

use std::path::Path;

use metastore_backups::{BackupName, Entry};
use metastore_domain::Fault;

use crate::disk::volume::check_space;
use crate::raft::Committed;
use crate::replica::Replay;
use crate::store::{Rows, Store, Thoroughness};

/// The space of compacted history is freed after this many bytes of entries, as a running member
/// would do. Otherwise a long log would need more disk than its cluster had.
const RECLAIM_BYTES: u64 = 256 << 20;
/// A value is written when it is put, and again when it is replaced.
const DISK_BYTES_PER_BYTE: u64 = 2;

/// Reads the history that the stored log makes, before a compaction in that log removes it.
pub trait Observer {
    /// The log is read from the newest backup up to this time, or else from the oldest one.
    fn since_ms(&self) -> i64;
    /// The log is applied to this backup from now on. What came before is void.
    fn begin(&mut self, backup: &BackupName);
    /// `rows` contain the changes of `entries`, except those after the requested moment.
    fn applied(&mut self, rows: &Rows<'_>, entries: &[Entry]) -> Result<(), Fault>;
}

/// The store of a backup, which is in the directory `state`.
pub(super) struct Log<'s> {
    store: Store,
    state: &'s Path,
    replay: Replay,
    last_ms: Option<i64>,
    unreclaimed: u64,
}

impl<'s> Log<'s> {
    pub(super) fn open(store: Store, state: &'s Path) -> Result<Self, Fault> {
        Ok(Self { replay: Replay::open(&store)?, store, state, last_ms: None, unreclaimed: 0 })
    }

    /// Applies entries up to `last_revision`. Returns the revision that they lead to.
    pub(super) fn apply(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64, Fault> {
        // Not afterwards, so that an observer can read the history of the last entries.
        if self.unreclaimed > RECLAIM_BYTES {
            self.store.engine().flush()?;
            self.store.reclaim(self.replay.machine().compacted, Thoroughness::Thrifty)?;
            self.unreclaimed = 0;
        }
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        check_space(self.state, DISK_BYTES_PER_BYTE * bytes)?;
        self.last_ms = apply_segment(entries, last_revision, &mut self.replay)?.or(self.last_ms);
        self.unreclaimed += bytes;
        Ok(self.replay.machine().revision)
    }

    pub(super) fn rows(&self) -> Rows<'_> {
        self.store.newest()
    }

    /// Closes the store. Returns its index, its revision, and the last time that the entries have.
    pub(super) fn finish(self) -> Result<(u64, i64, Option<i64>), Fault> {
        self.store.engine().flush()?;
        Ok((self.replay.applied().index, self.replay.machine().revision, self.last_ms))
    }
}

/// Stops after the entry that makes `last_revision`. Returns the last time that they have.
fn apply_segment(
    mut entries: &[Entry],
    last_revision: i64,
    replay: &mut Replay,
) -> Result<Option<i64>, Fault> {
    let mut last_ms = None;
    loop {
        // An entry makes at most one revision, so this many never go too far.
        let missing = usize::try_from(last_revision - replay.machine().revision).unwrap_or(0);
        let (part, rest) = entries.split_at(missing.min(entries.len()));
        let Some(last) = part.last() else { return Ok(last_ms) };
        let committed =
            |it: &Entry| Committed { index: it.index, term: it.term, payload: it.data.clone() };
        replay.apply(part.iter().map(committed).collect())?;
        let (reached, Entry { index, revision, .. }) = (replay.machine().revision, last);
        // A member does not know the revision of an entry from before it kept the log.
        if *revision != 0 && *revision != reached {
            return Err(Fault::corrupt(format!(
                "entry {index} leads to revision {reached}, but the cluster had {revision} then"
            )));
        }
        last_ms = part.iter().map(|it| it.unix_ms).rfind(|it| *it != 0).or(last_ms);
        entries = rest;
    }
}
