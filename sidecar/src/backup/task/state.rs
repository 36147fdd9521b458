//! What the backup thread remembers between its steps.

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
use crate::backup::state::Ahead;
use crate::backup::timelines::Timelines;

/// How often the object store is listed while nothing is due, and while something is.
pub(super) const IDLE_POLL: Duration = Duration::from_secs(60);
pub(super) const DUE_POLL: Duration = Duration::from_secs(5);

/// How soon the log has to be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    Scheduled,
    /// The pod is stopping: the uploader stores each entry at once, and no backup starts.
    Soon,
    /// This is the last opportunity, so the member does not wait for its turn.
    Now,
}

#[derive(Default)]
pub struct Next {
    /// Another step is due at once.
    pub has_more: bool,
    /// To be run beside the next steps. [`Task::backup_ended`] must follow.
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
pub(super) struct Label {
    pub heartbeat: Heartbeat,
    /// The last segment at that time.
    pub after: Option<SegmentName>,
}

/// A stored history that the cluster has left.
pub(super) struct Abandoned {
    pub noticed_at: Instant,
    pub ahead: Ahead,
}

#[derive(Clone, Copy)]
pub(super) struct RunningBackup {
    pub may_start_timeline: bool,
}

#[derive(Clone, Copy)]
pub(super) struct EndedBackup {
    pub at: Instant,
    /// The consecutive failures until then; 0 if it has succeeded.
    pub failures: u32,
}

/// The backups of one cluster id.
pub struct Task {
    pub(super) context: Arc<Context>,
    pub(super) archive: Archive,
    pub(super) timelines: Timelines,
    /// The last attempt to list the object store.
    pub(super) listed: Option<Listing>,
    /// When the results of `verify` were last read.
    pub(super) proof_read: Option<Instant>,
    /// The last sign that another process uploads a backup.
    pub(super) upload_activity: Option<i64>,
    pub(super) waits: Waits,
    pub(super) shipper: Shipper,
    /// When this member last tried to store a segment or a heartbeat.
    pub(super) shipped: Option<Instant>,
    /// The heartbeat that the next one replaces.
    pub(super) heartbeat: Option<Heartbeat>,
    /// The last heartbeat of this process.
    pub(super) labelled: Option<Label>,
    pub(super) abandoned: Option<Abandoned>,
    /// When a backup last started that runs retention even if it fails.
    pub(super) pruned: Option<Instant>,
    pub(super) running: Option<RunningBackup>,
    /// The last backup of this process.
    pub(super) ended: Option<EndedBackup>,
}

impl Task {
    pub fn new(context: Arc<Context>, archive: Archive) -> Self {
        context.keep_from.store(0, Ordering::Relaxed);
        Self {
            context,
            archive,
            timelines: Timelines::default(),
            listed: None,
            proof_read: None,
            upload_activity: None,
            waits: Waits::default(),
            shipper: Shipper::default(),
            shipped: None,
            heartbeat: None,
            labelled: None,
            abandoned: None,
            pruned: None,
            running: None,
            ended: None,
        }
    }

    pub fn cluster_id(&self) -> u64 {
        self.archive.cluster_id()
    }

    pub(super) fn now(&self) -> Instant {
        self.archive.clocks().monotonic()
    }

    /// Whether `time` has passed since `since`. What has never happened counts as older.
    pub(super) fn is_older(&self, since: Option<Instant>, time: Duration) -> bool {
        since.is_none_or(|since| self.now() - since >= time)
    }

    pub(super) fn head(&self) -> &Head {
        self.timelines.head()
    }

    /// Whether the member's log continues the stored one.
    pub(super) fn continues(&self) -> bool {
        self.timelines.relation == Some(Relation::Continues)
    }

    /// Whether this sidecar would store plain text after encrypted backups. It then stores nothing.
    pub(super) fn is_unencrypted(&self) -> bool {
        !self.head().accepts(&self.context.settings.recipients)
    }

    pub(super) fn is_rivalled(&self) -> bool {
        !self.is_older(self.timelines.rivalled, self.context.settings.interval.max(IDLE_POLL))
    }
}
