//! One step of the backup thread: it lists the object store and compares it with core's log. It
//! then stores the log (`log.rs`), and starts a backup if one is due (`backup.rs`).
//!
//! A *timeline* is a stored history without a gap. Its *head* consists of its newest objects, and
//! its *tip* is its last stored entry. The *uploader* is the member that stored the last segment of
//! the log. The other members only watch, and take over if an upload is overdue.

use std::time::Duration;

use metastore_backups::Result;
use metastore_messages::file_modes::deny_others_below;
use metastore_settings::BackupSettings;
use tracing::warn;

use super::log::{NextSegment, Purpose};
use super::state::{DUE_POLL, IDLE_POLL, Listing, Next, Task, Urgency};
use crate::backup::member::Consistency;
use crate::backup::policy::{OwnMember, Waits};
use crate::backup::state::BackupStep;

/// While nothing is due or unstored, the object store is listed once in this many log intervals, or
/// after [`IDLE_POLL`] or the backup interval, if one of those is sooner.
const IDLE_LOG_INTERVALS: u32 = 6;

impl Task {
    pub fn step(&mut self, own: &OwnMember, urgency: Urgency) -> Next {
        if urgency == Urgency::Now && self.context.settings.stores_log() {
            // The log is read first, because core may exit before the object store responds.
            self.read_log(Purpose::Upload, Consistency::Linearizable);
        }

        let is_listing_due =
            self.has_elapsed(self.last_listing.map(|it| it.at), self.poll_interval());
        let must_list = is_listing_due || urgency == Urgency::Now;
        let is_just_listed = if must_list { self.refresh(own) } else { false };
        // After a failed listing, only a pod that is stopping goes on, because it cannot wait.
        let is_object_store_reachable = self.last_listing.is_some_and(|it| it.has_succeeded);
        if !is_object_store_reachable && urgency == Urgency::Scheduled {
            return Next::default();
        }
        if self.lacks_recipients() {
            return Next::default();
        }

        let mut next = Next::default();
        if self.context.settings.stores_log() {
            let next_segment = self.store_log_if_due(own, urgency, is_just_listed);
            next.has_more = next_segment == NextSegment::Due;
        }
        if urgency == Urgency::Scheduled {
            next.backup = self.start_backup_if_due(own);
        }
        next
    }

    /// The pause between two listings of the object store. It is shortest while something fails or
    /// is due, and longest while this member has nothing to wait for.
    fn poll_interval(&self) -> Duration {
        let BackupSettings { interval: backup_interval, log_interval, .. } = self.context.settings;
        let is_log_enabled = !log_interval.is_zero();
        let log_poll = if is_log_enabled { log_interval } else { IDLE_POLL };

        // The stored log cannot be continued, or a copy of the cluster has a newer timeline.
        let is_interrupted =
            is_log_enabled && (!self.continues_stored_log() || self.timelines.is_overtaken());
        let has_failed = self.last_listing.is_some_and(|it| !it.has_succeeded);
        if has_failed || is_interrupted || self.waits.is_backup_due() {
            return DUE_POLL.min(log_poll).min(backup_interval);
        }

        let waits_for_uploader =
            self.waits.has_unstored_log() && !self.context.report.state.borrow().is_uploader;
        if waits_for_uploader {
            return log_poll.min(IDLE_POLL);
        }
        IDLE_POLL.min(log_poll.saturating_mul(IDLE_LOG_INTERVALS)).min(backup_interval)
    }

    /// Lists the object store, compares its log with core's, and publishes the result. Returns
    /// whether the listing succeeded.
    pub(super) fn refresh(&mut self, own: &OwnMember) -> bool {
        let result = self.read_object_store(own);
        let has_succeeded = self.context.report.record(BackupStep::List, result).is_some();
        self.last_listing = Some(Listing { at: self.now(), has_succeeded });
        if !has_succeeded {
            // An outage of the object store is not the uploader's fault, so the waits after which
            // this member takes over start again.
            self.waits = Waits::default();
            return false;
        }
        self.catch_up_with_tip(own);
        self.note_abandoned_history(own);
        self.publish(own);
        true
    }

    /// Drops the entries that are stored by now from the buffer (`shipper`), and reads the entries
    /// after them from core.
    fn catch_up_with_tip(&mut self, own: &OwnMember) {
        self.shipper.advance(self.head().tip.unwrap_or_default());
        if !self.context.settings.stores_log() {
            return;
        }
        if self.head().uploader() == Some(own.id) {
            // A local read is enough here, because a linearizable one precedes each upload.
            self.read_log(Purpose::Upload, Consistency::Local);
        } else {
            self.read_log(Purpose::Watch, Consistency::Linearizable);
        }
        self.release_stored_entries();
    }

    /// Reads the head of the timeline, the signs of other uploads, and the results of `verify`.
    fn read_object_store(&mut self, own: &OwnMember) -> Result<()> {
        let was_ever_listed = self.context.report.state.borrow().is_store_listed;
        if !was_ever_listed {
            self.prepare_location()?;
        }
        self.timelines.refresh(&self.context, &self.archive, own)?;
        if self.waits.is_backup_due() && self.running_backup.is_none() {
            self.check_for_other_upload()?;
        }
        self.read_verification(self.poll_interval().max(DUE_POLL));
        Ok(())
    }

    /// Postpones this member's backup if another process has made progress with uploading one.
    fn check_for_other_upload(&mut self) -> Result<()> {
        let activity_ms = self.archive.last_upload_activity(self.context.holder())?;
        if activity_ms.is_some() && activity_ms != self.other_upload_activity_ms {
            self.other_upload_activity_ms = activity_ms;
            self.waits.note_upload(self.now());
        }
        Ok(())
    }

    fn prepare_location(&self) -> Result<()> {
        self.archive.create_root()?;
        // Backups that an earlier release stored may still have the default mode.
        if let Some(directory) = self.archive.location().directory()
            && let Err(error) = deny_others_below(&directory)
        {
            let directory = directory.display();
            warn!(%directory, %error, "cannot restrict the permissions of the backups");
        }
        Ok(())
    }
}
