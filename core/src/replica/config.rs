//! The settings that a replica gets once, when it is opened.

use super::write::store_writer::WriteSizes;

/// The settings of a replica.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaConfig {
    /// The id of this member.
    pub member: u64,
    /// A random number that identifies this start of the process.
    pub boot: u64,
    /// The election timeout, in ticks of the consensus clock.
    pub election_ticks: usize,
    pub election_timeout_ms: i64,
    /// The wall-clock time. It is the initial *steady time* of a new store, which is the store's
    /// own clock and does not follow later changes of the wall clock.
    pub unix_ms: i64,
    /// The interval at which the leader writes the remaining time of a lease to the log. Only
    /// leases with a longer TTL get such checkpoints.
    pub lease_checkpoint_ms: i64,
    /// The number of log entries that are kept for lagging followers, although the changes of these
    /// entries are already durable in the store.
    pub snapshot_catchup_entries: u64,
    /// Above this size in bytes, the log no longer keeps entries for followers that are behind.
    /// `Replica::not_needed` has the exceptions.
    pub log_bytes_max: u64,
    /// Bytes of committed entries that may wait in memory to be applied.
    pub backlog_bytes_max: usize,
    /// The number of log entries between two consistency checks.
    pub compared_entries: u64,
    /// The size thresholds that decide how changes are written to the store.
    pub sizes: WriteSizes,
    /// Returns the time in microseconds. It is used to measure the stages of a write, and to pace
    /// the groups of proposals.
    pub clock: fn() -> i64,
}

impl ReplicaConfig {
    /// The settings of member 1 in unit tests.
    #[cfg(test)]
    pub(super) const TEST: Self = Self {
        member: 1,
        boot: 1,
        election_ticks: 10,
        election_timeout_ms: 1000,
        unix_ms: 0,
        lease_checkpoint_ms: 300_000,
        snapshot_catchup_entries: 0,
        log_bytes_max: u64::MAX,
        backlog_bytes_max: 16 << 20,
        compared_entries: 1024,
        sizes: WriteSizes { part_keys: 1, part_bytes: 1, apart_bytes: 1 },
        clock: || 0,
    };

    /// The time between two ticks of the consensus clock.
    pub(super) fn heartbeat_ms(&self) -> i64 {
        let ticks = i64::try_from(self.election_ticks).unwrap_or(i64::MAX);
        self.election_timeout_ms / ticks.max(1)
    }
}
