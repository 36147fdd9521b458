//! Decides when this member starts a backup.
//!
//! A backup is due at each backup interval. It is also due when the stored timeline (a history
//! without a gap) cannot be continued, because only a backup can start a new one. A due backup is
//! the *turn* of the member that stored the last one, the *author*. It becomes another member's
//! turn if it is overdue.
//!
//! A *rival* is a copy of the cluster that writes to the same location. It has *overtaken* this
//! member if it has started a newer timeline.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_backups::Id;

use super::state::{DUE_POLL, EndedBackup, KEEP_WHOLE_LOG, RunningBackup, Task};
use crate::backup::policy::{OwnMember, retry_after};
use crate::backup::relation::Relation;
use crate::backup::scheduled::Backup;
use crate::backup::state::age;

impl Task {
    pub(super) fn start_backup_if_due(&mut self, own: &OwnMember) -> Option<Backup> {
        self.record_whether_backup_is_due(own);
        if !self.is_backup_turn(own) {
            return None;
        }
        // The decision is repeated after a new listing, because another member may have stored a
        // backup meanwhile.
        let has_listed = self.refresh(own);
        if !has_listed || self.lacks_recipients() {
            return None;
        }
        self.record_whether_backup_is_due(own);
        if self.is_backup_turn(own) { Some(self.start_backup(own)) } else { None }
    }

    fn record_whether_backup_is_due(&mut self, own: &OwnMember) {
        let needs_timeline = self.needs_new_timeline(own);
        let is_scheduled = self.is_backup_scheduled(own);
        // If `verify` has found damage in the stored backups, a full backup must follow.
        let damage = self.context.report.state.borrow().damage;
        let needs_full = damage.is_some_and(|it| !it.has_full_backup);
        self.waits.note_backup(needs_timeline || needs_full || is_scheduled, self.now());
    }

    /// Whether a backup is due, and this member should start it now.
    fn is_backup_turn(&self, own: &OwnMember) -> bool {
        self.running_backup.is_none()
            && self.has_elapsed(self.last_ended_backup.map(|it| it.at), self.pause_after_backup())
            && self.waits.is_backup_turn(own, self.head().author(), self.now())
    }

    /// The shortest time between the end of this process's last backup and the start of its next.
    fn pause_after_backup(&self) -> Duration {
        let interval = self.context.settings.interval;
        match self.last_ended_backup {
            Some(ended) if ended.failures > 0 => retry_after(ended.failures, interval),
            // After a success the pause is capped, so that it does not stretch a short interval.
            _ => DUE_POLL.min(interval / 2),
        }
    }

    /// Whether a backup must start a new timeline, because none is stored, because the member's log
    /// cannot continue the stored one, or because a rival has started a newer one and then stopped.
    fn needs_new_timeline(&mut self, own: &OwnMember) -> bool {
        let Some(last_stored) = self.head().tip else { return true };
        if !self.context.settings.stores_log() {
            return false;
        }
        let now = self.now();
        match self.timelines.relation {
            // The last stored entry is no longer in this member's log. That is also true of a
            // member that has just joined. So a member that does not upload the log acts only if
            // its revision is not the stored one, and the upload of the log is overdue.
            Some(Relation::Gone) => {
                let is_uploader = self.head().uploader() == Some(own.id);
                is_uploader || (own.revision != last_stored.revision && self.poll_log_turn(own))
            }
            // The member has another history than the stored one. A new timeline is futile only if
            // a rival has continued this member's last new timeline, and would do so again.
            Some(Relation::Differs) => {
                !self.timelines.is_new_timeline_futile(&self.context, own, now)
            }
            // While a rival that has overtaken the member is active, the member stays with its own
            // timeline. When the rival stops, the member's history must become the newest again.
            Some(Relation::Continues | Relation::Behind) | None => {
                self.timelines.is_overtaken()
                    && self.timelines.own_behind_active_rival(&self.context, now).is_none()
            }
        }
    }

    /// Whether there is no backup, the last one is an interval old, or the public keys for
    /// encryption (the recipients) have changed.
    fn is_backup_scheduled(&self, own: &OwnMember) -> bool {
        let settings = &self.context.settings;
        // Backups are dated by the object store's clock, which is the other clock of a reading.
        let now_ms = self.archive.clocks().now().other_ms();
        let Some(last) = self.head().last_backup(now_ms) else { return true };
        // Changed public keys make a backup due at the member that stored the last one. If that
        // backup is unencrypted, any sidecar with keys may turn encryption on, after which the
        // sidecars without keys store nothing.
        let may_change_keys =
            self.head().author() == Some(own.id) || last.recipients == Id::NO_RECIPIENTS;
        let have_keys_changed = !settings.recipients.has_id(last.recipients);
        age(last.unix_ms, now_ms) >= settings.interval || (may_change_keys && have_keys_changed)
    }

    /// Records that a backup is running, and returns it for the caller to run.
    fn start_backup(&mut self, own: &OwnMember) -> Backup {
        // This is the member's own timeline if an active rival has a newer one.
        let older_timeline = self.timelines.own_behind_active_rival(&self.context, self.now());
        let has_rival_stopped = self.timelines.is_overtaken() && older_timeline.is_none();
        let may_start_timeline = !self.continues_stored_log() || has_rival_stopped;
        if may_start_timeline {
            // Core keeps its whole log: the new timeline needs all entries after the checkpoint.
            self.context.keep_from.store(KEEP_WHOLE_LOG, Ordering::Relaxed);
        }
        // Pruning deletes expired objects after a successful backup. Once in each interval, it also
        // runs if the backup fails, which frees space in a full object store.
        let prunes_after_failure = !self.head().backups.is_empty()
            && self
                .has_elapsed(self.prune_after_failure_allowed_at, self.context.settings.interval);
        if prunes_after_failure {
            self.prune_after_failure_allowed_at = Some(self.now());
        }
        self.running_backup = Some(RunningBackup { may_start_timeline });
        self.publish(own);
        Backup {
            prunes_after_failure,
            context: Arc::clone(&self.context),
            archive: self.archive.clone(),
            own: own.clone(),
            head: self.head().clone(),
            timeline: older_timeline,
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
