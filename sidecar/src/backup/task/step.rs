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

use super::log::{NextSegment, Purpose};
use super::state::{DUE_POLL, EndedBackup, IDLE_POLL, Listing, Next, RunningBackup, Task, Urgency};
use crate::backup::member::Consistency;
use crate::backup::policy::{OwnMember, Waits, retry_after};
use crate::backup::relation::Relation;
use crate::backup::scheduled::Backup;
use crate::backup::state::{BackupStep, age};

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
        let mut is_just_listed = false;
        if is_listing_due || urgency == Urgency::Now {
            is_just_listed = self.refresh(own);
        }
        let has_last_listing_succeeded = self.last_listing.is_some_and(|it| it.has_succeeded);
        if !has_last_listing_succeeded && urgency == Urgency::Scheduled {
            return Next::default();
        }
        if self.lacks_recipients() {
            return Next::default();
        }

        let mut next = Next::default();
        if self.context.settings.stores_log() {
            next.has_more = self.store_log_if_due(own, urgency, is_just_listed) == NextSegment::Due;
        }
        if urgency == Urgency::Scheduled {
            next.backup = self.start_backup_if_due(own);
        }
        next
    }

    fn start_backup_if_due(&mut self, own: &OwnMember) -> Option<Backup> {
        let is_turn = self.poll_backup_turn(own);
        if !is_turn {
            return None;
        }
        // The decision is repeated after a new listing, because another member may have stored a
        // backup meanwhile.
        let has_listed = self.refresh(own);
        if !has_listed || self.lacks_recipients() {
            return None;
        }
        let is_still_turn = self.poll_backup_turn(own);
        if is_still_turn { Some(self.start_backup(own)) } else { None }
    }

    /// The pause between two listings of the object store. It is shortest while something fails or
    /// is due, and longest while this member has nothing to wait for.
    fn poll_interval(&self) -> Duration {
        let BackupSettings { interval, log_interval, .. } = self.context.settings;
        // The stored log cannot be continued, or a copy of the cluster has a newer timeline.
        let is_interrupted = !log_interval.is_zero()
            && (!self.continues_stored_log() || self.timelines.is_overtaken());
        let log_interval = if log_interval.is_zero() { IDLE_POLL } else { log_interval };
        let has_failed = self.last_listing.is_some_and(|it| !it.has_succeeded);
        if has_failed || is_interrupted || self.waits.is_backup_due() {
            DUE_POLL.min(log_interval).min(interval)
        } else if self.waits.has_unstored_log() && !self.context.report.state.borrow().is_uploader {
            log_interval.min(IDLE_POLL)
        } else {
            IDLE_POLL.min(log_interval.saturating_mul(IDLE_LOG_INTERVALS)).min(interval)
        }
    }

    /// Lists the object store, and compares its log with core's. Returns whether that succeeded.
    pub(super) fn refresh(&mut self, own: &OwnMember) -> bool {
        let result = self.list(own);
        let has_succeeded = self.context.report.record(BackupStep::List, result).is_some();
        self.last_listing = Some(Listing { at: self.now(), has_succeeded });
        if !has_succeeded {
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
            self.release_stored_entries();
        }
        self.note_abandoned_history(own);
        self.publish(own);
        true
    }

    fn list(&mut self, own: &OwnMember) -> Result<()> {
        let was_ever_listed = self.context.report.state.borrow().is_listed;
        if !was_ever_listed {
            self.prepare_location()?;
        }
        self.timelines.refresh(&self.context, &self.archive, own)?;
        if self.waits.is_backup_due() && self.running_backup.is_none() {
            let activity = self.archive.last_upload_activity(self.context.holder())?;
            if activity.is_some() && activity != self.other_upload_activity_ms {
                self.other_upload_activity_ms = activity;
                self.waits.note_upload(self.now());
            }
        }
        self.read_verification(self.poll_interval().max(DUE_POLL));
        Ok(())
    }

    fn prepare_location(&self) -> Result<()> {
        self.archive.create_root()?;
        // An earlier release wrote its objects with the default mode.
        if let Some(directory) = self.archive.location().directory()
            && let Err(error) = deny_others_below(&directory)
        {
            let directory = directory.display();
            warn!(%directory, %error, "cannot restrict the permissions of the backups");
        }
        Ok(())
    }

    /// Whether a backup must start a new timeline: because the member's log cannot continue the
    /// stored one, or because a copy of the cluster has started a newer timeline and then fallen
    /// silent.
    fn needs_new_timeline(&mut self, own: &OwnMember) -> bool {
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
    fn poll_backup_turn(&mut self, own: &OwnMember) -> bool {
        let needs_timeline = self.needs_new_timeline(own);
        let author = self.head().author();
        let interval = self.context.settings.interval;
        let is_scheduled = self.is_backup_scheduled(own);
        let damage = self.context.report.state.borrow().damage;
        let needs_full = damage.is_some_and(|it| !it.has_full_backup);
        self.waits.note_backup(needs_timeline || needs_full || is_scheduled, self.now());

        let pause = match self.last_ended_backup {
            Some(ended) if ended.failures > 0 => retry_after(ended.failures, interval),
            // After a success the pause is capped, so that it does not stretch a short interval.
            _ => DUE_POLL.min(interval / 2),
        };
        self.running_backup.is_none()
            && self.has_elapsed(self.last_ended_backup.map(|it| it.at), pause)
            && self.waits.makes_backup(own, author, self.now())
    }

    /// Whether there is no backup, the last one is an interval old, or the keys have changed.
    fn is_backup_scheduled(&self, own: &OwnMember) -> bool {
        let settings = &self.context.settings;
        let now_ms = self.archive.clocks().now().other_ms();
        let Some(last) = self.head().last_backup(now_ms) else { return true };
        // Changed public keys make a backup due at the member that stored the last one. If that
        // backup is unencrypted, any sidecar with keys may turn encryption on, after which the
        // sidecars without keys store nothing.
        let may_change_keys = self.head().author() == Some(own.id) || last.recipients == Id(0);
        let have_keys_changed = last.recipients != settings.recipients.id();
        age(last.unix_ms, now_ms) >= settings.interval || (may_change_keys && have_keys_changed)
    }

    fn start_backup(&mut self, own: &OwnMember) -> Backup {
        let timeline = self.timelines.stays_with(&self.context, self.now());
        let starts_timeline =
            !self.continues_stored_log() || (self.timelines.is_overtaken() && timeline.is_none());
        if starts_timeline {
            // Core keeps its whole log: the new timeline needs all entries after the checkpoint.
            self.context.keep_from.store(0, Ordering::Relaxed);
        }
        let prunes_after_failure = !self.head().backups.is_empty()
            && self.has_elapsed(self.pruned_at, self.context.settings.interval);
        if prunes_after_failure {
            self.pruned_at = Some(self.now());
        }
        self.running_backup = Some(RunningBackup { may_start_timeline: starts_timeline });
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
        let failures_before = self.last_ended_backup.map_or(0, |it| it.failures);
        let failures = if has_succeeded { 0 } else { failures_before.saturating_add(1) };
        self.last_ended_backup = Some(EndedBackup { at: self.now(), failures });
        self.running_backup = None;
        self.last_listing = None;
        self.verification_read_at = None;
    }
}
