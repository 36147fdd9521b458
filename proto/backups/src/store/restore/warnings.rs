//! The warnings of a restore that has succeeded.

use super::attempt::Attempt;
use super::request::Restore;
use crate::format::names::{BackupName, Id};
use crate::rules::plan::Plan;
use crate::rules::stretch::Span;

impl Attempt<'_> {
    /// Returns the warnings for the operator, after `plan` was replayed from `backup`.
    pub(super) fn warnings(&self, plan: &Plan, backup: &BackupName) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(warning) = &plan.warning {
            warnings.push(warning.clone());
        }
        let is_encrypted = backup.recipients != Id::NO_RECIPIENTS;
        if is_encrypted && self.reader.last_unencrypted_segment.get() > backup.index {
            let mixed = "the backup is encrypted, but a part of the log after it is not: give \
                every sidecar the same METASTORE_BACKUP_RECIPIENTS";
            warnings.push(mixed.to_owned());
        }
        if let Some(warning) = self.earlier_log_warning(backup) {
            warnings.push(warning);
        }
        warnings.extend(self.unusable.borrow().warnings());
        warnings
    }

    /// If the caller asked for the entries since `since_ms`, and some of them are stored before a
    /// gap that precedes `backup`, returns a warning with the command that reads those entries.
    fn earlier_log_warning(&self, backup: &BackupName) -> Option<String> {
        let wants_earlier_entries = self.restore.since_ms != Restore::SHORTEST_LOG;
        if !wants_earlier_entries {
            return None;
        }
        // A span is a part of the stored log without a gap.
        let is_missed = |span: &Span| {
            let has_revisions_before_backup =
                span.first_revision < span.last_revision.min(backup.revision);
            let part_before_backup_ends_ms = span.last_ms.min(backup.unix_ms);
            has_revisions_before_backup && part_before_backup_ends_ms > self.restore.since_ms
        };
        let spans = self.unusable.borrow().rest_of(self.catalog).spans();
        let span = spans.into_iter().rfind(is_missed)?;
        let timeline = (span.timeline != backup.timeline).then_some(span.timeline);
        let revision = span.last_revision.min(backup.revision - 1);
        Some(format!(
            "the stored log is interrupted before revision {}; for its earlier part, run `{}`",
            backup.revision,
            self.command(timeline, revision)
        ))
    }
}
