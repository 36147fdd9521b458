//! The interface of the raft log. The log is the only write-ahead log of the whole store: a client
//! gets its response after the entry of its write is durable here.

use std::time::Duration;

use bytes::Bytes;
use metastore_domain::Fault;

use super::terms::{LogPosition, Terms};

/// The maximum number of concurrent syncs.
pub const SYNCS_MAX: usize = 4;
/// The approximate size of an entry without its data.
pub(super) const ENTRY_OVERHEAD_BYTES: u64 = 24;

/// The content of an entry that has no index in the log yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryData {
    /// Whether the entry changes which members take part in consensus (`raft/members.rs`).
    pub changes_members: bool,
    pub payload: Bytes,
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    pub index: u64,
    pub term: u64,
    /// raft's `EntryType`: 0 is a proposal, 1 and 2 change the members.
    pub kind: u8,
    pub data: Bytes,
}

impl LogEntry {
    /// Whether the entry changes the members. Otherwise it is a proposal.
    pub fn changes_members(&self) -> bool {
        self.kind != 0
    }

    /// The approximate size of the entry in a message, and on disk without compression.
    pub fn bytes(&self) -> u64 {
        self.data.len() as u64 + ENTRY_OVERHEAD_BYTES
    }
}

/// What a member must remember beside the entries, as raft defines it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// The newest term that this member has seen.
    pub term: u64,
    /// The member that it voted for in that term; 0: none.
    pub vote: u64,
    /// The newest entry that it knows to be committed.
    pub commit: u64,
}

impl HardState {
    /// Returns the hard state for a log that is reset to begin after `base`. The term and the vote
    /// are kept, unless the term of `base` is newer. In that case the newer term is adopted,
    /// without a vote.
    pub fn after_reset_to(self, base: LogPosition) -> Self {
        if self.term < base.term { Self { term: base.term, vote: 0, ..self } } else { self }
    }
}

/// What one iteration of consensus writes.
#[derive(Debug, Clone, Default)]
pub struct LogWrite {
    /// In order and without gaps. They replace the entry with the index of the first one, and every
    /// entry after it.
    pub entries: Vec<LogEntry>,
    /// The current hard state, even if it has not changed. The commit index must be stored too: a
    /// member that forgot it could campaign with a member list that is two changes old.
    pub hard_state: HardState,
}

/// What a log holds when it is opened. The entries are read later: they may not fit into memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogStart {
    pub hard_state: HardState,
    pub terms: Terms,
}

/// Keeps the log of one member. One thread calls it.
///
/// After a crash, the log contains at least what it contained when [`Self::sync`] last returned,
/// plus a prefix of what was appended later. That prefix may end inside a [`LogWrite`], for example
/// after its hard state and its first three entries. However, a hard state never survives without
/// the first entry of the same write. Otherwise its commit index could refer to an older entry that
/// the write replaces.
///
/// An error is a [`Fault`]: the member stops, and the log is not used again before it is opened
/// again.
pub trait LogStore: Send {
    /// Returns what the log holds. Called before any other function.
    fn load(&mut self) -> Result<LogStart, Fault>;

    /// Appends entries. They are durable after the next [`Self::sync`].
    fn append(&mut self, write: &LogWrite) -> Result<(), Fault>;

    /// Whether so many entries wait in memory that the caller should append no more for now.
    fn is_congested(&self) -> bool {
        false
    }

    /// Starts a background sync of everything that was appended. Call this only if
    /// [`Self::sync_delay`] returns `Some`.
    fn start_sync(&mut self) -> Result<(), Fault>;

    /// Collects the results of background syncs, and returns how many syncs are still under way. A
    /// sync counts as ended only when all earlier syncs have ended too.
    fn syncs_under_way(&mut self) -> Result<usize, Fault>;

    /// Returns the time until another sync is worth starting, or `None` if a running sync must end
    /// first.
    fn sync_delay(&self) -> Option<Duration>;

    /// Whether syncs are so slow that even a single-member cluster should sync in the background
    /// instead of blocking.
    fn is_slow(&self) -> bool;

    /// Returns when everything that was appended is durable.
    fn sync(&mut self) -> Result<(), Fault>;

    /// The name of the log in error messages: its directory.
    fn location(&self) -> String {
        "the raft log".to_owned()
    }

    /// The approximate size that the log would have on the disk without compression.
    fn bytes(&self) -> u64 {
        0
    }

    /// How long the newest sync took, in microseconds.
    fn last_sync_us(&self) -> u64 {
        0
    }

    /// The number of completed stages in switching to a new log file. These stages make no entry
    /// durable, but a rising count shows that the disk still works.
    fn rollover_stages(&self) -> u64 {
        0
    }

    /// Returns the first entries of the range `low..high`: at least one entry, and otherwise at
    /// most `bytes_max` bytes. The log must contain the whole range.
    fn read(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<LogEntry>, Fault>;

    /// Reports that the entries up to `index` are not needed any more: their changes are durable in
    /// the store. The log may keep some of them. Returns the newest index that is gone.
    fn truncate(&mut self, index: u64) -> Result<u64, Fault>;
}
