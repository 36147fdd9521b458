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
use crate::backup::state::{BackupState, BackupStep, LACKS_RECIPIENTS, MissingWrites};

/// How long the status page reports an abandoned history.
const ABANDONED_SHOWN: Duration = Duration::from_secs(24 * 3600);

impl Task {
    /// Reads the results that the command `verify` has left in the object store: the *proof*, which
    /// records the last successful verification, and any damage. Reads at most once in `interval`.
    pub(super) fn read_verification(&mut self, interval: Duration) {
        if !self.has_elapsed(self.verification_read_at, interval) {
            return;
        }
        self.verification_read_at = Some(self.now());
        match self.archive.proof() {
            Ok(proof) => {
                let verified_ms = proof.and_then(|it| self.conservative_ms(it.verified_ms));
                self.context.report.update(|it| it.verified_ms = verified_ms);
            }
            // Backups do not need the proof. The reported time of the last verification then grows
            // old, which raises an alert.
            Err(error) => debug!(%error, "the sidecar cannot read the last proof"),
        }
        // Known damage stays in the report while its record cannot be read.
        if let Ok(damage) = self.archive.damage() {
            self.context.report.update(|it| it.damage = damage);
        }
    }

    /// Remembers that the stored history was abandoned, if it was, and warns once for each history.
    /// The check is skipped while a backup, which may start a new timeline, is running.
    pub(super) fn note_abandoned_history(&mut self, own: &OwnMember) {
        if !self.timelines.has_gone_back(own) || self.running_backup.is_some() {
            return;
        }
        let missing_writes = MissingWrites { is_abandoned: true, ..self.missing_writes(own) };
        let known_source = self.abandoned.as_ref().map(|it| &it.missing_writes.source);
        if known_source != Some(&missing_writes.source) {
            warn!("{}", missing_writes.warning());
            self.abandoned = Some(Abandoned { noticed_at: self.now(), missing_writes });
        }
    }

    /// Describes the stored writes that this member lacks.
    fn missing_writes(&self, own: &OwnMember) -> MissingWrites {
        let timeline = self.head().timeline().unwrap_or_default();
        MissingWrites {
            source: format!("{}/{timeline}", self.archive.location()),
            stored_revision: self.head().revision(),
            own_revision: own.revision,
            is_abandoned: false,
        }
    }

    /// The missing writes about which the status page should warn, if any.
    fn missing_writes_to_show(&self, own: &OwnMember) -> Option<MissingWrites> {
        let is_recent = |it: &&Abandoned| !self.has_elapsed(Some(it.noticed_at), ABANDONED_SHOWN);
        let recently_abandoned = self.abandoned.as_ref().filter(is_recent);
        // If the member has no leader, an operator may force its recovery, which would drop the
        // stored writes that it lacks.
        if !own.has_leader && self.head().revision() > own.revision {
            Some(self.missing_writes(own))
        } else {
            recently_abandoned.map(|it| it.missing_writes.clone())
        }
    }

    /// Converts a time of the object store's clock to this host's clock, if that makes it earlier.
    /// A clock that is ahead thus cannot make an old backup look recent, and silence an alert.
    /// Returns `None` for a time in the future.
    fn conservative_ms(&self, unix_ms: i64) -> Option<i64> {
        let now = self.archive.clocks().now();
        let store_now_ms = now.other_ms();
        let store_ahead_ms = now.skew_ms.max(0);
        is_past(unix_ms, store_now_ms).then(|| unix_ms - store_ahead_ms)
    }

    /// Updates what `state` says about encryption. `lacks_recipients` is the result of
    /// [`Self::lacks_recipients`].
    fn show_encryption(&self, state: &mut BackupState, lacks_recipients: bool) {
        state.lacks_recipients = lacks_recipients;
        let Some(last) = self.head().backups.last() else { return };
        let is_last_encrypted = last.recipients != Id::NO_RECIPIENTS;
        // After an encrypted backup, a sidecar without public keys (recipients) either lacks them
        // and stores nothing, or has encryption explicitly turned off.
        let has_no_keys = self.context.settings.recipients.is_empty();
        let is_encryption_off = has_no_keys && !lacks_recipients;
        state.is_encrypted = is_last_encrypted && !is_encryption_off;
        state.has_mixed_encryption = is_last_encrypted && is_encryption_off;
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

    /// The time until which every write is stored, in the log or in the backup of `backup_ms`.
    /// Returns `None` if the stored writes belong to another history than the member's.
    fn stored_until_ms(&self, backup_ms: Option<i64>, store_now_ms: i64) -> Option<i64> {
        if self.timelines.relation == Some(Relation::Differs) {
            return None;
        }
        // The shipper, which uploads the log, may know that nothing was written since the listing.
        let by_shipper = self.shipper.complete_ms();
        let by_listing = self.head().logged_ms(store_now_ms);
        by_shipper.max(by_listing).max(backup_ms)
    }

    /// Publishes what is known of the object store, for the status page and the metrics.
    pub(super) fn publish(&self, own: &OwnMember) {
        let head = self.head();
        let now = self.archive.clocks().now();
        let store_now_ms = now.other_ms();
        let backup_ms =
            head.last_backup(store_now_ms).and_then(|it| self.conservative_ms(it.unix_ms));
        let log_ms = self.stored_until_ms(backup_ms, store_now_ms);
        let uploader = head.uploader();
        let uploading_voter = own.voters.iter().find(|voter| Some(voter.id) == uploader);
        let uploader_name = uploading_voter.map(|voter| voter.name.clone());
        let missing_writes = self.missing_writes_to_show(own);

        let lacks_recipients = self.lacks_recipients();
        if lacks_recipients && !self.context.report.state.borrow().lacks_recipients {
            warn!("{LACKS_RECIPIENTS}");
        }

        self.context.report.update(|state| {
            self.show_encryption(state, lacks_recipients);
            self.clear_superseded_failures(state, own, backup_ms, log_ms);
            state.is_store_listed = true;
            state.is_uploader = uploader == Some(own.id);
            state.uploader = uploader_name;
            state.is_running = self.running_backup.is_some();
            state.backup_ms = backup_ms;
            // The published time does not go back, unless it lies in the future.
            state.log_ms = log_ms.max(state.log_ms.filter(|it| is_past(*it, store_now_ms)));
            state.skew_ms = now.skew_ms;
            state.missing_writes = missing_writes;
            state.cluster_id_shared_with_rival = self.has_recent_rival().then_some(own.cluster_id);
        });
    }
}
