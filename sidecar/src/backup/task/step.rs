//! One step of the backup thread: it lists the object store, compares it with core's log, stores
//! the log, and starts a backup if one is due. A backup is also due when the stored timeline (a
//! history without a gap) cannot be continued, because only a backup can start a new one.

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
            // The log is read first, because core may exit before the object store responds.
            self.read_log(Purpose::Upload, Consistency::Linearizable);
        }

        let is_due = self.is_older(self.listed.map(|it| it.at), self.poll_interval());
        let is_just_listed = (is_due || urgency == Urgency::Now) && self.refresh(own);
        let is_listed = self.listed.is_some_and(|it| it.has_succeeded);
        if !is_listed && urgency == Urgency::Scheduled {
            return Next::default();
        }
        if self.lacks_recipients() {
            return Next::default();
        }

        let has_more = self.context.settings.stores_log()
            && self.store_log_if_due(own, urgency, is_just_listed);
        // The decision is repeated after a new listing, because another member may have stored a
        // backup meanwhile.
        let starts = urgency == Urgency::Scheduled
            && self.poll_backup_turn(own)
            && self.refresh(own)
            && !self.lacks_recipients()
            && self.poll_backup_turn(own);
        Next { has_more, backup: starts.then(|| self.start_backup(own)) }
    }

    /// The pause between two listings of the object store. It is shortest while something fails or
    /// is due, and longest while this member has nothing to wait for.
    fn poll_interval(&self) -> Duration {
        let BackupSettings { interval, log_interval, .. } = self.context.settings;
        // The stored log cannot be continued, or a copy of the cluster has a newer timeline.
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
            // An outage of the object store is not the uploader's fault, so the waits after which
            // this member takes over start again.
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
            self.advance_keep_from();
        }
        self.note_abandoned_history(own);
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

    /// Whether a backup must start a new timeline: because the member's log cannot continue the
    /// stored one, or because a copy of the cluster has started a newer timeline and then fallen
    /// silent.
    fn needs_new_timeline(&mut self, own: &Own) -> bool {
        let Some(tip) = self.head().tip else { return true };
        if !self.context.settings.stores_log() {
            return false;
        }
        let timelines = &self.timelines;
        let now = self.now();
        match timelines.relation {
            // The last stored entry is no longer in this member's log. That is also true of a
            // member that has just joined, so a member other than the uploader first waits for its
            // turn.
            Some(Relation::Gone) => {
                self.head().uploader() == Some(own.id)
                    || (own.revision != tip.revision && self.poll_log_turn(own))
            }
            Some(Relation::Differs) => !timelines.would_repeat(&self.context, own, now),
            _ => timelines.is_overtaken() && timelines.stays_with(&self.context, now).is_none(),
        }
    }

    /// Records whether a backup is due, and returns whether this member should start it now.
    fn poll_backup_turn(&mut self, own: &Own) -> bool {
        let needs_timeline = self.needs_new_timeline(own);
        let author = self.head().author();
        let interval = self.context.settings.interval;
        let recipients = self.context.settings.recipients.id();
        let now_ms = self.archive.clocks().now().other_ms();
        let is_scheduled = self.head().last_backup(now_ms).is_none_or(|last| {
            // Changed public keys make a backup due at the member that stored the last one. If that
            // backup is unencrypted, any sidecar with keys may turn encryption on, after which the
            // sidecars without keys store nothing.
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
            && self.is_older(self.pruned_at, self.context.settings.interval);
        if prunes_after_failure {
            self.pruned_at = Some(self.now());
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
            prunes: !self.has_recent_rival(),
        }
    }

    /// Records the end of a backup, and makes the next step read the object store again.
    pub fn backup_ended(&mut self, has_succeeded: bool) {
        let failures_before = self.ended.map_or(0, |it| it.failures);
        let failures = if has_succeeded { 0 } else { failures_before.saturating_add(1) };
        self.ended = Some(EndedBackup { at: self.now(), failures });
        self.running = None;
        self.listed = None;
        self.verification_read_at = None;
    }
}
