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

/// The backups of one cluster id.
pub struct Task {
    pub(super) context: Arc<Context>,
    pub(super) archive: Archive,
    pub(super) timelines: Timelines,
    /// When the object store was last listed, and whether that succeeded.
    pub(super) listed: Option<(Instant, bool)>,
    pub(super) proof_read: Option<Instant>,
    pub(super) upload_activity: Option<i64>,
    pub(super) waits: Waits,
    pub(super) shipper: Shipper,
    /// When this member last tried to store a segment or a heartbeat.
    pub(super) shipped: Option<Instant>,
    /// The heartbeat that the next one replaces.
    pub(super) heartbeat: Option<Heartbeat>,
    /// The last heartbeat of this process, and the segment that it followed.
    pub(super) labelled: Option<(Heartbeat, Option<SegmentName>)>,
    pub(super) abandoned: Option<(Instant, Ahead)>,
    /// When a backup last started that runs retention even if it fails.
    pub(super) pruned: Option<Instant>,
    /// A backup is running, and whether it may start a timeline.
    pub(super) running: Option<bool>,
    /// When the last backup of this process ended, and the failures in a row until then.
    pub(super) ended: Option<(Instant, u32)>,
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

    pub(super) fn is_older(&self, since: Option<Instant>, time: Duration) -> bool {
        since.is_none_or(|since| self.now() - since >= time)
    }

    pub(super) fn head(&self) -> &Head {
        self.timelines.head()
    }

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
