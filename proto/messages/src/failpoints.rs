//! Fault injection for tests: named points at which a test can crash or pause core, and limits that
//! a test can shrink.
//!
//! A test controls both with files in the directory that the environment variable [`DIRECTORY`]
//! names, so it can arm a point before the process starts. Without debug assertions, core's calls
//! to this module compile to nothing.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};

/// The environment variable that names the directory. If it is not set, everything is off.
pub const DIRECTORY: &str = "FAILPOINTS_DIRECTORY";

/// If this environment variable is set, a first start does not listen for other members. The cores
/// of tests that run side by side would otherwise share the default peer port.
pub const IGNORE_CALLS: &str = "FAILPOINTS_IGNORE_CALLS";

/// Whether [`IGNORE_CALLS`] is set. Core calls it.
pub fn ignores_calls() -> bool {
    cfg!(debug_assertions) && std::env::var_os(IGNORE_CALLS).is_some()
}

/// The content of a file that arms a crash. For a pause, the file contains the duration in
/// microseconds.
const CRASH: &str = "crash";

static OWN_DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os(DIRECTORY).map(PathBuf::from));
/// The limits that the test has shrunk. They are read once, because a queue must see the same bound
/// when it fills and when it drains.
static SHRUNK: LazyLock<BTreeMap<Limit, usize>> =
    LazyLock::new(|| OWN_DIRECTORY.as_deref().map(read_limits).unwrap_or_default());

/// The activity that a test must cause for a point to be reached. In a take-over, a standby cluster
/// (the successor) replaces the cluster that it copies (the source).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Write,
    Snapshot,
    Start,
    TakeOver,
}

/// A place between two steps whose order matters for durability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failpoint {
    /// Entries or a vote are in the log, and are not synced.
    AfterAppend,
    /// The log is synced, and nothing of it is acknowledged.
    AfterSync,
    /// Entries are committed, and are not applied.
    BeforeApply,
    /// A part of a large delete is written, and its revision is not.
    BetweenDeleteParts,
    /// Rows are written, and their events and outcomes are not published.
    AfterStoreWrite,
    /// The log's next segment exists, and the full one is not marked as full.
    BetweenSegments,
    /// The store is flushed, and the log is not truncated.
    BeforeTruncation,
    /// The source has executed a write, and the standby has not responded to its client.
    AfterForwardedWrite,
    /// The sender has created the checkpoint, and has sent nothing.
    SnapshotCreated,
    /// The sender is between two files.
    SnapshotFileSent,
    /// The receiver has synced a file, and has not renamed it.
    SnapshotFileReceived,
    /// The receiver has all files, and has not verified them.
    SnapshotReceived,
    /// The receiver's log continues after the snapshot, and its state is still the old one.
    SnapshotLogMoved,
    /// The receiver's old state is removed, and the new one is not renamed. A restore passes
    /// here, too.
    SnapshotStateRemoved,
    /// The receiver has installed the snapshot, and has not removed the markers.
    SnapshotInstalled,
    /// The earlier steps of a start are done, and the existing data is not open.
    BeforeOpen,
    /// The log is replayed and the member takes part in consensus, but it serves no clients.
    BeforeServing,
    /// The cluster has given an empty member its id, and that member has not stored it.
    JoinAccepted,
    /// A joining member has its log and its state, and has not written its identity.
    JoinBeforeIdentity,
    /// The successor holds writes, and has not asked the source.
    TakeOverBegun,
    /// The source has checked the request, and has not proposed the hand-over.
    BeforeHandOver,
    /// The source has applied the hand-over, and has not responded.
    AfterHandOver,
    /// The successor has the last revisions and the leases, and does not accept writes.
    TakeOverCopied,
    /// The successor accepts writes, and its leases do not expire yet.
    TakeOverServing,
}

/// What an armed point does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Kills the process with SIGKILL, so that no destructor runs.
    Crash,
    /// Blocks the thread that has reached the point.
    Pause(Duration),
}

impl Failpoint {
    pub const ALL: &[Self] = &[
        Self::AfterAppend,
        Self::AfterSync,
        Self::BeforeApply,
        Self::BetweenDeleteParts,
        Self::AfterStoreWrite,
        Self::BetweenSegments,
        Self::BeforeTruncation,
        Self::AfterForwardedWrite,
        Self::SnapshotCreated,
        Self::SnapshotFileSent,
        Self::SnapshotFileReceived,
        Self::SnapshotReceived,
        Self::SnapshotLogMoved,
        Self::SnapshotStateRemoved,
        Self::SnapshotInstalled,
        Self::BeforeOpen,
        Self::BeforeServing,
        Self::JoinAccepted,
        Self::JoinBeforeIdentity,
        Self::TakeOverBegun,
        Self::BeforeHandOver,
        Self::AfterHandOver,
        Self::TakeOverCopied,
        Self::TakeOverServing,
    ];

    pub fn phase(self) -> Phase {
        match self {
            Self::AfterAppend
            | Self::AfterSync
            | Self::BeforeApply
            | Self::BetweenDeleteParts
            | Self::AfterStoreWrite
            | Self::BetweenSegments
            | Self::BeforeTruncation
            | Self::AfterForwardedWrite => Phase::Write,
            Self::SnapshotCreated
            | Self::SnapshotFileSent
            | Self::SnapshotFileReceived
            | Self::SnapshotReceived
            | Self::SnapshotLogMoved
            | Self::SnapshotStateRemoved
            | Self::SnapshotInstalled => Phase::Snapshot,
            Self::BeforeOpen
            | Self::BeforeServing
            | Self::JoinAccepted
            | Self::JoinBeforeIdentity => Phase::Start,
            Self::TakeOverBegun
            | Self::BeforeHandOver
            | Self::AfterHandOver
            | Self::TakeOverCopied
            | Self::TakeOverServing => Phase::TakeOver,
        }
    }

    /// Performs the action if this point is armed. Core calls it.
    #[inline]
    pub fn reach(self) {
        if cfg!(debug_assertions)
            && let Some(directory) = OWN_DIRECTORY.as_deref()
        {
            self.fire(directory);
        }
    }

    /// Makes this point fire once, when it is reached next.
    pub fn arm(self, directory: &Path, action: Action) -> io::Result<()> {
        let text = match action {
            Action::Crash => CRASH.to_owned(),
            Action::Pause(pause) => pause.as_micros().to_string(),
        };
        write_atomically(&self.armed_file(directory), &text)
    }

    pub fn disarm(self, directory: &Path) {
        // The file is missing if the point has fired.
        drop(fs::remove_file(self.armed_file(directory)));
    }

    /// Whether this point has fired since the last call. Its action may still be under way.
    pub fn take_reached(self, directory: &Path) -> bool {
        fs::remove_file(self.reached_file(directory)).is_ok()
    }

    fn fire(self, directory: &Path) {
        let armed = self.armed_file(directory);
        // The file is read first, because the test may remove it right after the rename.
        let Ok(text) = fs::read_to_string(&armed) else { return };
        // Only one thread can rename the file.
        if fs::rename(&armed, self.reached_file(directory)).is_err() {
            return;
        }
        if text == CRASH {
            let _never_returns = kill_process(getpid(), Signal::KILL);
        } else if let Ok(pause_us) = text.parse() {
            std::thread::sleep(Duration::from_micros(pause_us));
        }
    }

    fn armed_file(self, directory: &Path) -> PathBuf {
        directory.join(format!("{self:?}"))
    }

    fn reached_file(self, directory: &Path) -> PathBuf {
        self.armed_file(directory).with_extension("reached")
    }
}

/// A bound that a test shrinks, so that a rare path becomes common. Members may use different
/// values, so a limit must never decide the outcome of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// Bytes of events in a worker's mailbox. With more, its watchers read from the store.
    MailboxBytes,
    /// Inputs in the replica's inbox. With more, a write gets "too many requests".
    InboxInputs,
    /// Messages with entries that may be on their way to one member.
    RaftMessages,
    /// Bytes of entries in one raft message.
    RaftMessageBytes,
    /// Bytes that wait for one member. With more, raft messages are dropped.
    PeerOutboxBytes,
    /// Bytes that wait on a watch stream. With more, its watchers lag.
    WatchBufferBytes,
    /// Bytes of a full segment of the log.
    SegmentBytes,
    /// Bytes of log entries in memory.
    LogCacheBytes,
    /// Bytes of the log that are kept for a lagging member. With more, it needs a snapshot.
    KeptLogBytes,
    /// Applied entries that cause a flush. The log is truncated only after a flush.
    UnflushedEntries,
    /// Rows in the first slice of a list, and in each slice that only adds up lengths.
    ReadSliceRows,
    /// Keys in one part of a large delete.
    DeletePartKeys,
    /// Entries that are applied together.
    JobEntries,
    /// Bytes of a snapshot's file in one message.
    SnapshotPartBytes,
    /// The memory limit by which core sizes itself, as if its cgroup had it.
    MemoryBytes,
    /// The length of a "minute", in milliseconds, in the delays and the backoff of leadership
    /// transfers.
    LeadershipMinuteMs,
    /// For one second in each interval of this many seconds, core behaves as if reads had just
    /// missed the page cache.
    MissIntervalSeconds,
}

impl Limit {
    pub const ALL: &[Self] = &[
        Self::MailboxBytes,
        Self::InboxInputs,
        Self::RaftMessages,
        Self::RaftMessageBytes,
        Self::PeerOutboxBytes,
        Self::WatchBufferBytes,
        Self::SegmentBytes,
        Self::LogCacheBytes,
        Self::KeptLogBytes,
        Self::UnflushedEntries,
        Self::ReadSliceRows,
        Self::DeletePartKeys,
        Self::JobEntries,
        Self::SnapshotPartBytes,
        Self::MemoryBytes,
        Self::LeadershipMinuteMs,
        Self::MissIntervalSeconds,
    ];

    /// The smallest value with which core must still work correctly.
    pub fn smallest(self) -> usize {
        match self {
            Self::MailboxBytes => 1 << 10,
            Self::InboxInputs => 16,
            Self::RaftMessages => 2,
            Self::RaftMessageBytes => 4 << 10,
            Self::PeerOutboxBytes => 64 << 10,
            Self::WatchBufferBytes => 1 << 10,
            Self::SegmentBytes => 16 << 10,
            Self::LogCacheBytes => 4 << 10,
            Self::KeptLogBytes => 64 << 10,
            Self::UnflushedEntries => 100,
            Self::ReadSliceRows => 1,
            Self::DeletePartKeys => 1,
            Self::JobEntries => 2,
            Self::SnapshotPartBytes => 16 << 10,
            Self::MemoryBytes => 320 << 20,
            Self::LeadershipMinuteMs => 100,
            Self::MissIntervalSeconds => 1,
        }
    }

    /// The shrunk value if that is smaller than `usual`, and otherwise `usual`. Core calls it.
    #[inline]
    pub fn or(self, usual: usize) -> usize {
        if cfg!(debug_assertions)
            && let Some(shrunk) = SHRUNK.get(&self)
        {
            return usual.min(*shrunk);
        }
        usual
    }

    /// Shrinks this limit for the processes that start later.
    pub fn shrink(self, directory: &Path, to: usize) -> io::Result<()> {
        write_atomically(&self.file(directory), &to.to_string())
    }

    fn file(self, directory: &Path) -> PathBuf {
        directory.join(format!("{self:?}"))
    }
}

fn read_limits(directory: &Path) -> BTreeMap<Limit, usize> {
    let read = |limit: &Limit| {
        let text = fs::read_to_string(limit.file(directory)).ok()?;
        Some((*limit, text.trim().parse::<usize>().ok()?))
    };
    Limit::ALL.iter().filter_map(read).collect()
}

/// Core may read the file at any moment, and must not see a part of the text.
fn write_atomically(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_extension("part");
    fs::write(&unfinished, text)?;
    fs::rename(&unfinished, path)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    const PAUSE: Duration = Duration::from_millis(20);

    #[test]
    fn an_armed_point_fires_once() {
        let dir = tempfile::tempdir().unwrap();
        let point = Failpoint::AfterSync;
        point.arm(dir.path(), Action::Pause(PAUSE)).unwrap();
        Failpoint::AfterAppend.fire(dir.path());
        assert!(!point.take_reached(dir.path()));
        let began = Instant::now();
        point.fire(dir.path());
        assert!(began.elapsed() >= PAUSE);
        assert!(point.take_reached(dir.path()));
        point.fire(dir.path());
        assert!(!point.take_reached(dir.path()));
    }

    #[test]
    fn a_disarmed_point_does_not_fire() {
        let dir = tempfile::tempdir().unwrap();
        let point = Failpoint::AfterSync;
        point.arm(dir.path(), Action::Pause(PAUSE)).unwrap();
        point.disarm(dir.path());
        point.fire(dir.path());
        assert!(!point.take_reached(dir.path()));
    }

    #[test]
    fn only_a_shrunk_limit_has_a_value() {
        let dir = tempfile::tempdir().unwrap();
        Limit::JobEntries.shrink(dir.path(), 3).unwrap();
        assert_eq!(read_limits(dir.path()), BTreeMap::from([(Limit::JobEntries, 3)]));
    }
}
