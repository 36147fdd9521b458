//! Applies the *stored log* to the store of a backup. The stored log is the copy of the Raft log
//! that the sidecar uploads to the object store.

use std::path::Path;

use metastore_backups::Entry;
use metastore_domain::Fault;

use crate::disk::volume::check_space;
use crate::raft::Committed;
use crate::replica::Replay;
use crate::store::{Rows, Store, Thoroughness};

/// The space of compacted history is freed after this many bytes of entries, as a running member
/// would do. Otherwise a long log would need more disk than its cluster had.
const RECLAIM_BYTES: u64 = 256 << 20;
/// The disk space that is needed for each byte of the log. A value is written when it is put, and
/// again when it is replaced.
const DISK_BYTES_PER_LOG_BYTE: u64 = 2;

/// Replays the stored log on the store of a backup, which is in the directory `state`.
pub(super) struct LogReplay<'s> {
    store: Store,
    state: &'s Path,
    replay: Replay,
    /// The last time that the applied entries record.
    last_ms: Option<i64>,
    /// The bytes of the entries that were applied since space was last reclaimed.
    unreclaimed_bytes: u64,
}

impl<'s> LogReplay<'s> {
    pub(super) fn open(store: Store, state: &'s Path) -> Result<Self, Fault> {
        Ok(Self {
            replay: Replay::open(&store)?,
            store,
            state,
            last_ms: None,
            unreclaimed_bytes: 0,
        })
    }

    /// Applies entries up to `last_revision`. Returns the revision that they lead to.
    pub(super) fn apply(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64, Fault> {
        // Space is freed before the entries are applied, so that an observer can read their
        // history afterwards.
        if self.unreclaimed_bytes > RECLAIM_BYTES {
            self.store.engine().flush()?;
            self.store.reclaim(self.replay.machine().compacted, Thoroughness::Thrifty)?;
            self.unreclaimed_bytes = 0;
        }
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        check_space(self.state, DISK_BYTES_PER_LOG_BYTE * bytes)?;
        let applied_last_ms = apply_until(entries, last_revision, &mut self.replay)?;
        self.last_ms = applied_last_ms.or(self.last_ms);
        self.unreclaimed_bytes += bytes;
        Ok(self.replay.machine().revision)
    }

    pub(super) fn rows(&self) -> Rows<'_> {
        self.store.newest()
    }

    /// Closes the store.
    pub(super) fn finish(self) -> Result<LogEnd, Fault> {
        self.store.engine().flush()?;
        Ok(LogEnd {
            index: self.replay.applied().index,
            revision: self.replay.machine().revision,
            last_ms: self.last_ms,
        })
    }
}

/// The state after the last applied entry.
pub(super) struct LogEnd {
    pub index: u64,
    pub revision: i64,
    /// The last time that the entries record.
    pub last_ms: Option<i64>,
}

/// Applies `entries` until the store reaches `last_revision`. Returns the last time that the
/// applied entries record.
fn apply_until(
    mut entries: &[Entry],
    last_revision: i64,
    replay: &mut Replay,
) -> Result<Option<i64>, Fault> {
    let mut last_ms = None;
    loop {
        // An entry raises the revision by at most one, so `missing` entries cannot pass the target.
        let missing = usize::try_from(last_revision - replay.machine().revision).unwrap_or(0);
        let (part, rest) = entries.split_at(missing.min(entries.len()));
        let Some(last) = part.last() else { return Ok(last_ms) };
        let committed =
            |it: &Entry| Committed { index: it.index, term: it.term, payload: it.data.clone() };
        replay.apply(part.iter().map(committed).collect())?;
        let reached = replay.machine().revision;
        let Entry { index, revision, .. } = last;
        // A revision of 0 is unknown: the entry was applied before its member began to store the
        // log.
        if *revision != 0 && *revision != reached {
            return Err(Fault::corrupt(format!(
                "entry {index} leads to revision {reached}, but the cluster had {revision} then"
            )));
        }
        // A time of 0 is unknown too.
        last_ms = part.iter().map(|it| it.unix_ms).rfind(|it| *it != 0).or(last_ms);
        entries = rest;
    }
}
