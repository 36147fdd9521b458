//! When this member makes a backup.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use metastore_backups::Id;

use super::state::{DUE_POLL, Task};
use crate::backup::policy::{Own, retry_after};
use crate::backup::relation::Relation;
use crate::backup::scheduled::Backup;
use crate::backup::state::age;

impl Task {
    /// Whether the stored log cannot go on, or be the newest one, without a new backup.
    fn needs_new_timeline(&mut self, own: &Own) -> bool {
        let Some(tip) = self.head().tip.filter(|_| self.context.settings.stores_log()) else {
            return self.head().tip.is_none();
        };
        let (timelines, now) = (&self.timelines, self.now());
        match timelines.relation {
            // A member that has just joined lacks the entry too, although the uploader goes on.
            Some(Relation::Gone) => {
                self.head().uploader() == Some(own.id)
                    || own.revision != tip.revision && self.is_log_turn(own)
            }
            Some(Relation::Differs) => !timelines.would_repeat(&self.context, own, now),
            _ => timelines.is_overtaken() && timelines.stays_with(&self.context, now).is_none(),
        }
    }

    pub(super) fn is_own_backup_due(&mut self, own: &Own) -> bool {
        let needs_timeline = self.needs_new_timeline(own);
        let (author, interval) = (self.head().author(), self.context.settings.interval);
        let recipients = self.context.settings.recipients.id();
        let now_ms = self.archive.clocks().now().other_ms();
        let is_scheduled = self.head().last_backup(now_ms).is_none_or(|last| {
            // Any sidecar that has recipients turns encryption on, which stops those without them.
            let may_change = author == Some(own.id) || last.recipients == Id(0);
            age(last.unix_ms, now_ms) >= interval || may_change && last.recipients != recipients
        });
        let damage = self.context.report.state.borrow().damage;
        let needs_full = damage.is_some_and(|it| !it.has_full_backup);
        self.waits.note_backup(needs_timeline || needs_full || is_scheduled, self.now());
        let pause = match self.ended {
            Some((_, failures @ 1..)) => retry_after(failures, interval),
            _ => DUE_POLL.min(interval / 2),
        };
        self.running.is_none()
            && self.is_older(self.ended.map(|(at, _)| at), pause)
            && self.waits.makes_backup(own, author, self.now())
    }

    pub(super) fn start_backup(&mut self, own: &Own) -> Backup {
        let timeline = self.timelines.stays_with(&self.context, self.now());
        let starts_timeline =
            !self.continues() || self.timelines.is_overtaken() && timeline.is_none();
        if starts_timeline {
            self.context.keep_from.store(0, Ordering::Relaxed);
        }
        let prunes_after_failure = !self.head().backups.is_empty()
            && self.is_older(self.pruned, self.context.settings.interval);
        if prunes_after_failure {
            self.pruned = Some(self.now());
        }
        self.running = Some(starts_timeline);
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
        let failures = self.ended.map_or(0, |(_, failures)| failures).saturating_add(1);
        self.ended = Some((self.now(), if has_succeeded { 0 } else { failures }));
        (self.running, self.listed, self.proof_read) = (None, None, None);
    }
}
