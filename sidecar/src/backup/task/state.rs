//! What the backup thread remembers between its steps. The thread stores backups and the Raft log
//! in an object store: the log as segments, or as heartbeats while there are no new entries.
//!
//! Normally one member, the *uploader*, stores the log. It becomes another member's *turn* only if
//! an upload is overdue.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use metastore_backups::{Archive, Heartbeat, SegmentName};

use crate::backup::context::Context;
use crate::backup::head::Head;
use crate::backup::policy::Waits;
use crate::backup::relation::Relation;
use crate::backup::scheduled::Backup;
use crate::backup::shipper::Shipper;
use crate::backup::state::MissingWrites;
use crate::backup::timelines::Timelines;

/// The longest interval between two listings of the object store while nothing is due.
pub(super) const IDLE_POLL: Duration = Duration::from_secs(60);
/// The longest interval between two listings while a backup is due or something fails.
pub(super) const DUE_POLL: Duration = Duration::from_secs(5);
/// The value of `Context::keep_from` with which core truncates nothing of its log.
pub(super) const KEEP_WHOLE_LOG: u64 = 0;

/// How soon the log has to be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// At each log interval.
    Scheduled,
    /// The pod is stopping: the uploader stores each entry at once, and no backup starts.
    Soon,
    /// This is the last opportunity, so the member does not wait for its turn.
    Now,
}

/// What the caller must do after a step.
#[derive(Default)]
pub struct Next {
    /// Another step is due at once.
    pub has_more: bool,
    /// A backup that the caller must run concurrently with the next steps. The caller must then
    /// call [`Task::backup_ended`].
    pub backup: Option<Backup>,
}

/// An attempt to list the object store.
#[derive(Clone, Copy)]
pub(super) struct Listing {
    pub at: Instant,
    pub has_succeeded: bool,
}

/// A heartbeat that this process has stored.
#[derive(Clone, Copy)]
pub(super) struct OwnHeartbeat {
    pub heartbeat: Heartbeat,
    /// The last segment at that time.
    pub preceding_segment: Option<SegmentName>,
}

/// A stored history whose last writes the cluster has lost, for example by a forced recovery.
pub(super) struct Abandoned {
    pub noticed_at: Instant,
    /// The stored writes that the cluster lacks.
    pub missing_writes: MissingWrites,
}

#[derive(Clone, Copy)]
pub(super) struct RunningBackup {
    /// The backup may begin a new stored history, which needs the entries after its checkpoint.
    pub may_start_timeline: bool,
}

#[derive(Clone, Copy)]
pub(super) struct EndedBackup {
    pub at: Instant,
    /// The consecutive failures until then; 0 if it has succeeded.
    pub failures: u32,
}

/// Stores the backups and the log of one cluster id.
pub struct Task {
    pub(super) context: Arc<Context>,
    pub(super) archive: Archive,
    pub(super) timelines: Timelines,
    /// The last attempt to list the object store.
    pub(super) last_listing: Option<Listing>,
    /// When the results of `verify` were last read.
    pub(super) verification_read_at: Option<Instant>,
    /// The time of the last sign that another process is uploading a backup.
    pub(super) other_upload_activity_ms: Option<i64>,
    pub(super) waits: Waits,
    /// The buffer of entries that are not stored yet.
    pub(super) shipper: Shipper,
    /// When this member last tried to store a segment or a heartbeat.
    pub(super) log_attempted_at: Option<Instant>,
    /// The heartbeat that the next one replaces in the object store. It is `None` if the last
    /// heartbeat must be kept, because it shows that the clock was set back.
    pub(super) replaceable_heartbeat: Option<Heartbeat>,
    /// The last heartbeat of this process, whether or not it may be replaced.
    pub(super) last_own_heartbeat: Option<OwnHeartbeat>,
    pub(super) abandoned: Option<Abandoned>,
    /// At most one backup in each interval runs retention even if it fails. This is when the last
    /// such backup started.
    pub(super) prune_after_failure_allowed_at: Option<Instant>,
    pub(super) running_backup: Option<RunningBackup>,
    /// The last backup of this process.
    pub(super) last_ended_backup: Option<EndedBackup>,
}

impl Task {
    pub fn new(context: Arc<Context>, archive: Archive) -> Self {
        // Core keeps its whole log until this task knows what is stored.
        context.keep_from.store(KEEP_WHOLE_LOG, Ordering::Relaxed);
        Self {
            context,
            archive,
            timelines: Timelines::default(),
            last_listing: None,
            verification_read_at: None,
            other_upload_activity_ms: None,
            waits: Waits::default(),
            shipper: Shipper::default(),
            log_attempted_at: None,
            replaceable_heartbeat: None,
            last_own_heartbeat: None,
            abandoned: None,
            prune_after_failure_allowed_at: None,
            running_backup: None,
            last_ended_backup: None,
        }
    }

    pub fn cluster_id(&self) -> u64 {
        self.archive.cluster_id()
    }

    pub(super) fn now(&self) -> Instant {
        self.archive.clocks().monotonic()
    }

    /// Whether at least `time` has passed since `since`. True if `since` is `None`.
    pub(super) fn has_elapsed(&self, since: Option<Instant>, time: Duration) -> bool {
        since.is_none_or(|since| self.now() - since >= time)
    }

    pub(super) fn head(&self) -> &Head {
        self.timelines.head()
    }

    /// Whether the member's log continues the stored one.
    pub(super) fn continues_stored_log(&self) -> bool {
        self.timelines.relation == Some(Relation::Continues)
    }

    /// Whether the last backup is encrypted and this sidecar has no public keys. The sidecar then
    /// stores nothing.
    pub(super) fn lacks_recipients(&self) -> bool {
        !self.head().accepts(&self.context.settings.recipients)
    }

    /// Whether a copy of this cluster, with the same id, was recently seen writing to the same
    /// prefix.
    pub(super) fn has_recent_rival(&self) -> bool {
        !self.has_elapsed(
            self.timelines.rival_seen_at,
            self.context.settings.interval.max(IDLE_POLL),
        )
    }
}
