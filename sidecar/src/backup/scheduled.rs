//! Makes a scheduled backup, and then runs retention, which deletes expired objects. This happens
//! on a separate thread, so that the log is still stored meanwhile.

use std::sync::Arc;

use metastore_backups::{Archive, BackupName, Id};
use tracing::{debug, info};

use super::context::Context;
use super::head::Head;
use super::make::{Job, Outcome};
use super::policy::OwnMember;
use super::state::BackupStep;

pub struct Backup {
    pub(super) context: Arc<Context>,
    pub(super) archive: Archive,
    pub(super) own: OwnMember,
    pub(super) head: Head,
    /// The timeline to continue, if that is not the newest one.
    pub(super) timeline: Option<Id>,
    /// Whether retention runs after the backup.
    pub(super) prunes: bool,
    /// Whether retention also runs if the backup fails. That frees space in a full object store,
    /// and deletes the pieces of the failed attempt.
    pub(super) prunes_after_failure: bool,
}

impl Backup {
    /// Returns whether the backup was stored. Failures are reported through the context.
    pub fn run(self) -> bool {
        let Context { settings, member, report, tag, retention, .. } = &*self.context;
        let started = self.archive.clocks().monotonic();
        let holder = self.context.holder();
        let job = Job {
            member: &**member,
            member_name: &self.own.name,
            archive: &self.archive,
            settings,
            author: Id(self.own.id),
            holder,
            head: self.head,
            tag: *tag,
            timeline: self.timeline,
            is_full: false,
        };
        let Outcome { manifest, uploaded_bytes } = job.run();
        report.metrics.uploaded_bytes.inc_by(uploaded_bytes);
        let stored = report.record(BackupStep::Backup, manifest);
        if let Some(manifest) = &stored {
            let BackupName { revision, timeline, .. } = manifest.name;
            let bytes = manifest.bytes();
            let took = self.archive.clocks().elapsed(started);
            info!(revision, bytes, uploaded_bytes, %timeline, ?took, "a backup is stored");
        }
        if self.prunes && (stored.is_some() || self.prunes_after_failure) {
            let prune = || self.archive.prune(&settings.keep, holder, || retention.is_closed());
            let pruned =
                retention.pass(prune).and_then(|it| report.record(BackupStep::Retention, it));
            debug!(?pruned, "retention has run");
        }
        stored.is_some()
    }
}
