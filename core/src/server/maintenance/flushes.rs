//! When rows are flushed to files.
//!
//! The store flushes by itself when its memory is full. But a restart applies again all entries
//! whose rows were not flushed, and small entries fill the memory slowly. So core flushes earlier.

use std::sync::Arc;

use metastore_messages::failpoints::Limit;

use crate::replica::{Level, MemberStatus};

/// Entries that a restart may have to apply again. It applies about 100,000 a second.
const REPLAY_MAX: u64 = 50_000;
/// Bytes of the log that a restart may have to read again. Entries that change nothing fill no
/// memory of the store.
const REPLAY_BYTES_MAX: u64 = 256 << 20;
/// The limit in place of [`REPLAY_BYTES_MAX`] while free space is low: the log frees its space
/// only after a flush.
const LOW_DISK_REPLAY_BYTES_MAX: u64 = 2 << 20;

pub(super) struct Flushes {
    status: Arc<MemberStatus>,
    /// The index of the last entry whose rows are flushed. A restart replays the entries after it.
    pub durable: u64,
    /// An applied index, and the bytes of all entries that were applied until then.
    applied: (u64, u64),
    /// The bytes of entries whose rows are flushed, at least.
    flushed_bytes: u64,
    /// Live keys in the last round.
    keys: i64,
    /// By how much their number fell, summed over the rounds since a flush was last due.
    deleted: u64,
    /// Whether the disk was low in the last round.
    was_low: bool,
}

impl Flushes {
    pub(crate) fn new(status: Arc<MemberStatus>, durable: u64) -> Self {
        let keys = status.keys();
        Self {
            status,
            durable,
            applied: (0, 0),
            flushed_bytes: 0,
            keys,
            deleted: 0,
            was_low: false,
        }
    }

    /// Whether rows should be flushed now. To be called once in each round.
    pub(super) fn are_due(&mut self) -> bool {
        let is_replay_long = self.is_replay_long();
        if is_replay_long {
            self.deleted = 0;
        }
        self.has_become_low() || is_replay_long
    }

    /// Bytes of the entries that the log must keep until the next flush.
    pub(super) fn replay_bytes(&self) -> u64 {
        self.status.applied_bytes() - self.flushed_bytes
    }

    /// Whether a replay would be long: over 50,000 entries or 256 MiB are not flushed, or the
    /// number of keys fell by over 50,000.
    fn is_replay_long(&mut self) -> bool {
        let before = std::mem::replace(&mut self.keys, self.status.keys());
        self.deleted += before.saturating_sub(self.keys).max(0).cast_unsigned();
        let (applied, bytes) = (self.status.applied_index(), self.status.applied_bytes());
        if self.durable >= self.applied.0 {
            self.flushed_bytes = self.applied.1;
            self.applied = (applied, bytes);
        }
        let entries_max = Limit::UnflushedEntries.or(REPLAY_MAX as usize) as u64;
        let bytes_max = if self.was_low { LOW_DISK_REPLAY_BYTES_MAX } else { REPLAY_BYTES_MAX };
        applied.saturating_sub(self.durable) > entries_max
            || self.deleted > REPLAY_MAX
            || self.replay_bytes() > bytes_max
    }

    /// Whether the disk has become low since the last round. Rows are flushed while there is still
    /// some space.
    fn has_become_low(&mut self) -> bool {
        let is_low = self.status.space.level() == Level::Low;
        let was_low = std::mem::replace(&mut self.was_low, is_low);
        is_low && !was_low
    }
}
