//! Publishes the state of the backup task for the status page and the metrics, and logs warnings.
//!
//! A stored history is *abandoned* if the cluster has gone back to an earlier state, for example by
//! a forced recovery, and has continued without some of the stored writes.

use std::time::Duration;

use metastore_backups::Id;
use tracing::{debug, warn};

use super::state::{Abandoned, Task};
use crate::backup::head::is_past;
use crate::backup::policy::OwnMember;
use crate::backup::relation::Relation;
use crate::backup::state::{Ahead, BackupState, BackupStep, LACKS_RECIPIENTS};

/// How long the status page reports an abandoned history.
const ABANDONED_SHOWN: Duration = Duration::from_secs(24 * 3600);

impl Task {
    /// Reads what `verify` has recorded, at most once in `interval`.
    pub(super) fn read_verification(&mut self, interval: Duration) {
        if self.has_elapsed(self.verification_read_at, interval) {
            self.verification_read_at = Some(self.now());
            match self.archive.proof() {
                Ok(proof) => {
                    let verified_ms = proof.and_then(|it| self.conservative_ms(it.verified_ms));
                    self.context.report.update(|it| it.verified_ms = verified_ms);
                }
                // Backups do not need this record. The reported time of the last verification then
                // grows old, which raises an alert.
                Err(error) => debug!(%error, "the sidecar cannot read the last proof"),
            }
            // Known damage stays in the report while the record cannot be read.
            if let Ok(damage) = self.archive.damage() {
                self.context.report.update(|it| it.damage = damage);
            }
        }
    }

    /// Remembers that the stored history was abandoned, if it was, and warns once for each history.
    pub(super) fn note_abandoned_history(&mut self, own: &OwnMember) {
        if self.timelines.has_gone_back(own) && self.running_backup.is_none() {
            let ahead = Ahead { is_abandoned: true, ..self.ahead(own) };
            if self.abandoned.as_ref().is_none_or(|known| known.ahead.source != ahead.source) {
                warn!("{}", ahead.warning());
                self.abandoned = Some(Abandoned { noticed_at: self.now(), ahead });
            }
        }
    }

    /// Describes how far the stored history is ahead of this member.
    fn ahead(&self, own: &OwnMember) -> Ahead {
        let timeline = self.head().timeline().unwrap_or_default();
        Ahead {
            source: format!("{}/{timeline}", self.archive.location()),
            stored_revision: self.head().revision(),
            own_revision: own.revision,
            is_abandoned: false,
        }
    }

    /// The stored writes that this member lacks, if the page should name any.
    fn shown_ahead(&self, own: &OwnMember) -> Option<Ahead> {
        let is_recent = |it: &&Abandoned| !self.has_elapsed(Some(it.noticed_at), ABANDONED_SHOWN);
        let abandoned = self.abandoned.as_ref().filter(is_recent);
        if !own.has_leader && self.head().revision() > own.revision {
            Some(self.ahead(own))
        } else {
            abandoned.map(|it| it.ahead.clone())
        }
    }

    /// Converts a time of the object store's clock to this host's clock, if that makes it earlier.
    /// A clock that is ahead thus cannot make an old backup look recent, and silence an alert.
    /// Returns `None` for a time in the future.
    fn conservative_ms(&self, unix_ms: i64) -> Option<i64> {
        let now = self.archive.clocks().now();
        is_past(unix_ms, now.other_ms()).then(|| unix_ms - now.skew_ms.max(0))
    }

    /// Updates what `state` says about encryption. Without a backup, it stays as it is.
    fn show_encryption(&self, state: &mut BackupState) {
        let Some(last) = self.head().backups.last() else { return };
        let is_last_encrypted = last.recipients != Id(0);
        let is_encryption_off =
            self.context.settings.recipients.is_empty() && !state.lacks_recipients;
        state.is_encrypted = is_last_encrypted && !is_encryption_off;
        state.is_mixed = is_last_encrypted && is_encryption_off;
    }

    /// Clears a failure of this member once another member has stored a newer backup or log.
    /// `backup_ms` and `log_ms` are the new times; `state` must still contain the previous ones.
    fn clear_superseded_failures(
        &self,
        state: &mut BackupState,
        own: &OwnMember,
        backup_ms: Option<i64>,
        log_ms: Option<i64>,
    ) {
        if self.head().author() != Some(own.id) && backup_ms > state.backup_ms {
            state.failures.remove(&BackupStep::Backup);
            state.failures.remove(&BackupStep::Retention);
        }
        if self.head().uploader() != Some(own.id) && log_ms > state.log_ms {
            state.failures.remove(&BackupStep::Log);
        }
    }

    /// Publishes what is known of the object store, for the status page and the metrics.
    pub(super) fn publish(&self, own: &OwnMember) {
        let head = self.head();
        let now = self.archive.clocks().now();
        let backup_ms =
            head.last_backup(now.other_ms()).and_then(|it| self.conservative_ms(it.unix_ms));
        let complete_ms = self.shipper.complete_ms().max(head.logged_ms(now.other_ms()));
        let log_ms = match self.timelines.relation {
            Some(Relation::Differs) => None,
            _ => complete_ms.max(backup_ms),
        };
        let uploader = head.uploader();
        let uploading_voter = own.voters.iter().find(|voter| Some(voter.id) == uploader);
        let uploader_name = uploading_voter.map(|voter| voter.name.clone());
        let ahead = self.shown_ahead(own);

        let lacks_recipients = self.lacks_recipients();
        if lacks_recipients && !self.context.report.state.borrow().lacks_recipients {
            warn!("{LACKS_RECIPIENTS}");
        }

        self.context.report.update(|state| {
            state.lacks_recipients = lacks_recipients;
            self.show_encryption(state);
            self.clear_superseded_failures(state, own, backup_ms, log_ms);
            state.is_listed = true;
            state.is_uploader = uploader == Some(own.id);
            state.uploader = uploader_name;
            state.is_running = self.running_backup.is_some();
            state.backup_ms = backup_ms;
            // The published time does not go back, unless it lies in the future.
            state.log_ms = log_ms.max(state.log_ms.filter(|it| is_past(*it, now.other_ms())));
            state.skew_ms = now.skew_ms;
            state.ahead = ahead;
            state.shared_id = self.has_recent_rival().then_some(own.cluster_id);
        });
    }
}
