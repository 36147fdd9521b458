//! Applies the stored log to the rows of a backup.

use std::path::Path;

use metastore_proto::backup::{Entry, LogReader, Until};

use super::source::fault;
use crate::disk::volume::check_space;
use crate::domain::Fault;
use crate::raft::Committed;
use crate::replica::Replay;
use crate::store::{Store, Thoroughness};

/// The space of compacted history is freed after this many bytes of entries, as a running member
/// would do. Otherwise a long log would need more disk than its cluster had.
const RECLAIM_BYTES: u64 = 256 << 20;
/// A value is written when it is put, and again when it is replaced.
const DISK_BYTES_PER_BYTE: u64 = 2;

/// Applies entries up to `until` to the store in `state`. Returns the last time that they have.
pub(super) fn apply(
    log: LogReader<'_>,
    until: Until,
    (store, state): (&Store, &Path),
    replay: &mut Replay,
) -> Result<Option<i64>, Fault> {
    let last_revision = if let Until::Revision(revision) = until { revision } else { i64::MAX };
    let (mut last_ms, mut unreclaimed) = (None, 0);
    for entries in log {
        let entries = entries.map_err(fault)?;
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        check_space(state, DISK_BYTES_PER_BYTE * bytes)?;
        last_ms = apply_segment(&entries, last_revision, replay)?.or(last_ms);
        if replay.machine().revision >= last_revision {
            break;
        }
        unreclaimed += bytes;
        if unreclaimed > RECLAIM_BYTES {
            store.engine().flush()?;
            store.reclaim(replay.machine().compacted, Thoroughness::Thrifty)?;
            unreclaimed = 0;
        }
    }
    let reached = replay.machine().revision;
    if matches!(until, Until::Revision(_)) && reached != last_revision {
        return Err(Fault::corrupt(format!("the log ends at revision {reached}, before {until}")));
    }
    Ok(last_ms)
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
