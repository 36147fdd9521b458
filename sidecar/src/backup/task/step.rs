//! One step of the backup thread: looks at the object store and at core, and does what is due.

use std::time::Duration;

use metastore_backups::Result;
use metastore_messages::file_modes::deny_others_below;
use metastore_settings::BackupSettings;
use tracing::warn;

use super::state::{DUE_POLL, IDLE_POLL, Next, Task, Urgency};
use crate::backup::policy::{Own, Waits};
use crate::backup::state::BackupStep;

impl Task {
    pub fn step(&mut self, own: &Own, urgency: Urgency) -> Next {
        if urgency == Urgency::Now && self.context.settings.stores_log() {
            // Core may be gone before the object store responds.
            self.read_log(true, true);
        }
        let is_due = self.is_older(self.listed.map(|(at, _)| at), self.poll_interval());
        let is_fresh = (is_due || urgency == Urgency::Now) && self.refresh(own);
        if !self.listed.is_some_and(|(_, has_succeeded)| has_succeeded)
            && urgency == Urgency::Scheduled
        {
            return Next::default();
        }
        if self.is_unencrypted() {
            return Next::default();
        }
        let has_more = self.context.settings.stores_log() && self.log(own, urgency, is_fresh);
        let starts = urgency == Urgency::Scheduled
            && self.is_own_backup_due(own)
            && self.refresh(own)
            && !self.is_unencrypted()
            && self.is_own_backup_due(own);
        Next { has_more, backup: starts.then(|| self.start_backup(own)) }
    }

    fn poll_interval(&self) -> Duration {
        let BackupSettings { interval, log_interval, .. } = self.context.settings;
        let is_interrupted =
            !log_interval.is_zero() && (!self.continues() || self.timelines.is_overtaken());
        let log_interval = if log_interval.is_zero() { IDLE_POLL } else { log_interval };
        let has_failed = self.listed.is_some_and(|(_, has_succeeded)| !has_succeeded);
        if has_failed || is_interrupted || self.waits.is_backup_due() {
            DUE_POLL.min(log_interval).min(interval)
        } else if self.waits.has_unstored_log() && !self.context.report.state.borrow().is_uploader {
            log_interval.min(IDLE_POLL)
        } else {
            IDLE_POLL.min(log_interval.saturating_mul(6)).min(interval)
        }
    }

    /// Lists the object store, and compares its log with core's. Returns whether that succeeded.
    pub(super) fn refresh(&mut self, own: &Own) -> bool {
        let listed = self.list(own);
        let is_listed = self.context.report.record(BackupStep::List, listed).is_some();
        self.listed = Some((self.now(), is_listed));
        if !is_listed {
            // The uploader is not to blame for this time.
            self.waits = Waits::default();
            return false;
        }
        self.shipper.advance(self.head().tip.unwrap_or_default());
        if self.context.settings.stores_log() {
            let is_uploader = self.head().uploader() == Some(own.id);
            self.read_log(is_uploader, !is_uploader);
            self.keep_log();
        }
        self.note_gone_back(own);
        self.publish(own);
        true
    }

    fn list(&mut self, own: &Own) -> Result<()> {
        if !self.context.report.state.borrow().is_listed {
            self.archive.create_root()?;
            // An earlier release wrote its objects with the default mode.
            if let Some(directory) = self.archive.location().directory()
                && let Err(error) = deny_others_below(&directory)
            {
                let directory = directory.display();
                warn!(%directory, %error, "cannot restrict the permissions of the backups");
            }
        }
        self.timelines.refresh(&self.context, &self.archive, own)?;
        if self.waits.is_backup_due() && self.running.is_none() {
            let activity = self.archive.last_upload_activity(self.context.holder())?;
            if activity.is_some() && activity != self.upload_activity {
                self.upload_activity = activity;
                self.waits.note_upload(self.now());
            }
        }
        self.read_verification(self.poll_interval().max(DUE_POLL));
        Ok(())
    }
}
