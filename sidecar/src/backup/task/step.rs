//! One step of the backup thread: looks at the object store and at core, and does what is due. This
//! includes the decision when this member makes a backup.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_backups::{Id, Result};
use metastore_messages::file_modes::deny_others_below;
use metastore_settings::BackupSettings;
use tracing::warn;

use super::log::Purpose;
use super::state::{DUE_POLL, EndedBackup, IDLE_POLL, Listing, Next, RunningBackup, Task, Urgency};
use crate::backup::member::Consistency;
use crate::backup::policy::{Own, Waits, retry_after};
use crate::backup::relation::Relation;
use crate::backup::scheduled::Backup;
use crate::backup::state::{BackupStep, age};

impl Task {
    pub fn step(&mut self, own: &Own, urgency: Urgency) -> Next {
        if urgency == Urgency::Now && self.context.settings.stores_log() {
            // Core may be gone before the object store responds.
            self.read_log(Purpose::Upload, Consistency::Linearizable);
        }

        let is_due = self.is_older(self.listed.map(|it| it.at), self.poll_interval());
        let is_fresh = (is_due || urgency == Urgency::Now) && self.refresh(own);
        let is_listed = self.listed.is_some_and(|it| it.has_succeeded);
        if !is_listed && urgency == Urgency::Scheduled {
            return Next::default();
        }
        if self.is_unencrypted() {
            return Next::default();
        }

        let has_more = self.context.settings.stores_log() && self.log(own, urgency, is_fresh);
        // A backup starts only if it is still due by a new listing.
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
        let has_failed = self.listed.is_some_and(|it| !it.has_succeeded);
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
        self.listed = Some(Listing { at: self.now(), has_succeeded: is_listed });
        if !is_listed {
            // The uploader is not to blame for this time.
            self.waits = Waits::default();
            return false;
        }
        self.shipper.advance(self.head().tip.unwrap_or_default());
        if self.context.settings.stores_log() {
            if self.head().uploader() == Some(own.id) {
                self.read_log(Purpose::Upload, Consistency::Local);
            } else {
                self.read_log(Purpose::Watch, Consistency::Linearizable);
            }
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

    /// Whether the stored log cannot go on, or be the newest one, without a new backup.
    fn needs_new_timeline(&mut self, own: &Own) -> bool {
        let Some(tip) = self.head().tip else { return true };
        if !self.context.settings.stores_log() {
            return false;
        }
        let timelines = &self.timelines;
        let now = self.now();
        match timelines.relation {
            // A member that has just joined lacks the entry too, although the uploader goes on.
            Some(Relation::Gone) => {
                self.head().uploader() == Some(own.id)
                    || (own.revision != tip.revision && self.is_log_turn(own))
            }
            Some(Relation::Differs) => !timelines.would_repeat(&self.context, own, now),
            _ => timelines.is_overtaken() && timelines.stays_with(&self.context, now).is_none(),
        }
    }

    fn is_own_backup_due(&mut self, own: &Own) -> bool {
        let needs_timeline = self.needs_new_timeline(own);
        let author = self.head().author();
        let interval = self.context.settings.interval;
        let recipients = self.context.settings.recipients.id();
        let now_ms = self.archive.clocks().now().other_ms();
        let is_scheduled = self.head().last_backup(now_ms).is_none_or(|last| {
            // Any sidecar that has recipients turns encryption on, which stops those without them.
            let may_change = author == Some(own.id) || last.recipients == Id(0);
            age(last.unix_ms, now_ms) >= interval || (may_change && last.recipients != recipients)
        });
        let damage = self.context.report.state.borrow().damage;
        let needs_full = damage.is_some_and(|it| !it.has_full_backup);
        self.waits.note_backup(needs_timeline || needs_full || is_scheduled, self.now());

        let pause = match self.ended {
            Some(ended) if ended.failures > 0 => retry_after(ended.failures, interval),
            _ => DUE_POLL.min(interval / 2),
        };
        self.running.is_none()
            && self.is_older(self.ended.map(|it| it.at), pause)
            && self.waits.makes_backup(own, author, self.now())
    }

    fn start_backup(&mut self, own: &Own) -> Backup {
        let timeline = self.timelines.stays_with(&self.context, self.now());
        let starts_timeline =
            !self.continues() || (self.timelines.is_overtaken() && timeline.is_none());
        if starts_timeline {
            self.context.keep_from.store(0, Ordering::Relaxed);
        }
        let prunes_after_failure = !self.head().backups.is_empty()
            && self.is_older(self.pruned, self.context.settings.interval);
        if prunes_after_failure {
            self.pruned = Some(self.now());
        }
        self.running = Some(RunningBackup { may_start_timeline: starts_timeline });
        self.publish(own);
        Backup {
            prunes_after_failure,
            context: Arc::clone(&self.context),
            archive: self.archive.clone(),
            own: own.clone(),
            head: self.head().clone(),
            timeline,
            prunes: !self.is_rivalled(),
        }
    }

    pub fn backup_ended(&mut self, has_succeeded: bool) {
        let failures_before = self.ended.map_or(0, |it| it.failures);
        let failures = if has_succeeded { 0 } else { failures_before.saturating_add(1) };
        self.ended = Some(EndedBackup { at: self.now(), failures });
        self.running = None;
        self.listed = None;
        self.proof_read = None;
    }
}
