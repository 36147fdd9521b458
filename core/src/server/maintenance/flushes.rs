//! Decides when the thread `upkeep` flushes the store's rows to files.
//!
//! The store flushes by itself when its memory is full. But a restart applies again all entries
//! whose rows were not flushed, and small entries fill the memory slowly. So core flushes earlier.

use std::sync::Arc;

use metastore_messages::failpoints::Limit;

use crate::replica::{Level, MemberStatus};

/// The store is flushed when a restart would have to replay more entries than this. A restart
/// applies about 100,000 entries a second.
const REPLAY_MAX: u64 = 50_000;
/// The store is flushed when a restart would have to read more bytes of the log than this. The
/// limit is needed because entries that change nothing do not fill RocksDB's memtables.
const REPLAY_BYTES_MAX: u64 = 256 << 20;
/// The limit in place of [`REPLAY_BYTES_MAX`] while free space is low: the log frees its space
/// only after a flush.
const LOW_DISK_REPLAY_BYTES_MAX: u64 = 2 << 20;

/// A lower bound for the bytes of the entries whose rows are flushed. The store reports only the
/// index that is durable, so the bytes are sampled at an applied index, and count as flushed once
/// that index has become durable.
#[derive(Default)]
struct FlushedBytes {
    lower_bound: u64,
    sampled_index: u64,
    /// The bytes of all entries that were applied up to `sampled_index`.
    sampled_bytes: u64,
}

impl FlushedBytes {
    /// If the sample has become durable, counts its bytes as flushed, and takes a new sample.
    fn update(&mut self, durable_index: u64, applied_index: u64, applied_bytes: u64) {
        if durable_index >= self.sampled_index {
            self.lower_bound = self.sampled_bytes;
            self.sampled_index = applied_index;
            self.sampled_bytes = applied_bytes;
        }
    }
}

/// Tracks how much a restart would have to replay.
pub(super) struct Flushes {
    status: Arc<MemberStatus>,
    /// The index of the last entry whose rows are flushed. A restart replays the entries after it.
    durable: u64,
    flushed_bytes: FlushedBytes,
    /// The number of live keys in the last round.
    keys: i64,
    /// The decrease in the number of keys, summed over the rounds since a replay was last long.
    deleted_keys: u64,
    /// Whether the disk was low in the last round.
    was_low: bool,
}

impl Flushes {
    pub(super) fn new(status: Arc<MemberStatus>, durable: u64) -> Self {
        let keys = status.keys();
        Self {
            status,
            durable,
            flushed_bytes: FlushedBytes::default(),
            keys,
            deleted_keys: 0,
            was_low: false,
        }
    }

    /// Records the index of the last entry whose rows are flushed.
    pub(super) fn set_durable(&mut self, index: u64) {
        self.durable = index;
    }

    /// Updates the counters, and returns whether the store should be flushed now. It must be called
    /// once in each round.
    pub(super) fn plan_round(&mut self) -> bool {
        self.count_deleted_keys();
        let applied = self.status.applied_index();
        self.flushed_bytes.update(self.durable, applied, self.status.applied_bytes());
        let is_replay_long = self.is_replay_long(applied);
        if is_replay_long {
            self.deleted_keys = 0;
        }

        // When disk space becomes low, the store is flushed while some space is left.
        let is_low = self.status.space.level() == Level::Low;
        let has_become_low = is_low && !self.was_low;
        self.was_low = is_low;
        has_become_low || is_replay_long
    }

    /// Bytes of the entries that the log must keep until the next flush.
    pub(super) fn replay_bytes(&self) -> u64 {
        self.status.applied_bytes() - self.flushed_bytes.lower_bound
    }

    fn count_deleted_keys(&mut self) {
        let previous_keys = std::mem::replace(&mut self.keys, self.status.keys());
        self.deleted_keys += previous_keys.saturating_sub(self.keys).max(0).cast_unsigned();
    }

    /// Whether a replay up to the index `applied` would exceed a limit. Deleted keys are counted
    /// separately, because a single entry can delete any number of them.
    fn is_replay_long(&self, applied: u64) -> bool {
        // Tests can lower this limit.
        let entries_max = Limit::UnflushedEntries.or(REPLAY_MAX as usize) as u64;
        let bytes_max = if self.was_low { LOW_DISK_REPLAY_BYTES_MAX } else { REPLAY_BYTES_MAX };
        applied.saturating_sub(self.durable) > entries_max
            || self.deleted_keys > REPLAY_MAX
            || self.replay_bytes() > bytes_max
    }
}
