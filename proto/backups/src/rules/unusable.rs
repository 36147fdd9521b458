//! Records the objects that a restore could not use. The restore then makes a new plan without
//! them, and this module decides whether that plan still leads to the requested moment.
//!
//! A *plan* names a backup and the log *segments* to replay on it. They belong to one *timeline*,
//! which is one history of the cluster. The plan's *span* is the whole period that can be restored
//! from that part of the timeline.

use std::collections::BTreeSet;

use super::catalog::Catalog;
use super::plan::Plan;
use crate::error::{Error, ErrorKind};
use crate::format::documents::Manifest;
use crate::format::names::{BackupName, Id, SegmentName};
use crate::moment::Until;

/// A message lists at most this many errors.
const LISTED_ERRORS_MAX: usize = 4;

/// The objects that have failed during one restore.
#[derive(Debug, Default)]
pub(crate) struct Unusable {
    /// The segments that are excluded from the next plan.
    pub excluded_segments: BTreeSet<SegmentName>,
    /// The backups that are excluded from the next plan.
    pub excluded_backups: BTreeSet<BackupName>,
    /// The backups whose files are not downloaded again. Planning may still read the times in their
    /// manifests.
    pub failed_downloads: BTreeSet<BackupName>,
    /// The unreadable pieces of files. A piece is identified by the id of its *recipients* (the
    /// public keys for which it is encrypted), and by its hash.
    pub unreadable_pieces: BTreeSet<(Id, String)>,
    /// The ids of the recipients for which no private key is available.
    pub missing_keys: BTreeSet<Id>,
    /// The reasons, in the order in which they were found.
    errors: Vec<Error>,
}

impl Unusable {
    pub(crate) fn note(&mut self, error: Error) {
        if !self.has_noted(&error) {
            self.errors.push(error);
        }
    }

    pub(crate) fn has_noted(&self, error: &Error) -> bool {
        self.errors.contains(error)
    }

    /// The number of objects that are excluded from the next plan.
    pub(crate) fn excluded_count(&self) -> usize {
        self.excluded_segments.len() + self.excluded_backups.len()
    }

    /// Returns `catalog` without the segments and backups that are excluded.
    pub(crate) fn rest_of(&self, catalog: &Catalog) -> Catalog {
        let rest = catalog.clone().filter_backups(|it| !self.excluded_backups.contains(it));
        rest.filter_segments(|it| !self.excluded_segments.contains(it))
    }

    /// Whether a download of this backup is known to fail.
    pub(crate) fn is_known_to_fail(&self, manifest: &Manifest) -> bool {
        let recipients = manifest.name.recipients;
        if self.missing_keys.contains(&recipients) {
            return true;
        }
        let is_unreadable =
            |hash: &String| self.unreadable_pieces.contains(&(recipients, hash.clone()));
        let mut hashes = manifest.files.iter().flat_map(|file| &file.pieces);
        !self.unreadable_pieces.is_empty() && hashes.any(is_unreadable)
    }

    /// Whether `replacement`, a plan without the unusable objects, leads to the same moment of the
    /// same history as the restore's `original` plan.
    pub(crate) fn is_equivalent(&self, until: Until, original: &Plan, replacement: &Plan) -> bool {
        let is_same_moment = match until {
            // Each plan stops at exactly the requested revision.
            Until::Revision(_) => true,
            Until::Newest => reaches_same_end(original, replacement),
            Until::Time(unix_ms) => {
                replacement.revision == original.revision
                    && !self.may_change_revision_at(unix_ms, replacement)
            }
        };
        is_same_history(original, replacement) && is_same_moment
    }

    /// Whether an excluded segment could have given the time `unix_ms` another revision than `plan`
    /// has found. That is possible if the segment belongs to another timeline, which may contain
    /// the same time, or if it may contain further writes before that time.
    fn may_change_revision_at(&self, unix_ms: i64, plan: &Plan) -> bool {
        self.excluded_segments.iter().any(|segment| {
            segment.timeline != plan.span.timeline || may_add_writes_until(unix_ms, segment, plan)
        })
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.messages()
            .into_iter()
            .map(|it| format!("{it}; the restore uses other objects"))
            .collect()
    }

    /// Combines all reasons into one error, whose kind the first reason determines. A missing
    /// object is reported as damage.
    pub(crate) fn failure(&self) -> Option<Error> {
        let kind = match self.errors.first()?.kind {
            ErrorKind::Missing => ErrorKind::Damaged,
            kind => kind,
        };
        Some(Error::new(kind, self.messages().join("; ")))
    }

    fn messages(&self) -> Vec<String> {
        let mut messages: Vec<_> =
            self.errors.iter().take(LISTED_ERRORS_MAX).map(Error::to_string).collect();
        let more = self.errors.len().saturating_sub(LISTED_ERRORS_MAX);
        if more > 0 {
            messages.push(format!("{more} more objects cannot be used"));
        }
        messages
    }
}

/// Whether two plans restore the same history. Different timelines count as the same history unless
/// a plan has a warning, which says that another timeline may contain a different one.
fn is_same_history(original: &Plan, replacement: &Plan) -> bool {
    original.span.timeline == replacement.span.timeline
        || (original.warning.is_none() && replacement.warning.is_none())
}

/// Whether `replacement` restores all writes up to the end of `original`.
fn reaches_same_end(original: &Plan, replacement: &Plan) -> bool {
    let has_same_revision = replacement.span.last_revision == original.span.last_revision;
    let has_all_entries = replacement.last_index >= original.last_index;
    // A span can end later although it has fewer entries, if the cluster has recorded that it wrote
    // nothing up to that time. The omitted entries are then empty.
    let ends_later = replacement.span.last_ms > original.span.last_ms;
    has_same_revision && (has_all_entries || ends_later)
}

/// Whether `segment` lies after the entries of `plan`, but may contain a write up to `unix_ms`.
fn may_add_writes_until(unix_ms: i64, segment: &SegmentName, plan: &Plan) -> bool {
    let is_after_plan = segment.first > plan.last_index;
    let may_begin_in_time = segment.first_ms <= unix_ms;
    // If the segment's time is unknown, it counts only if the plan's span has no later revision.
    let is_time_known = segment.first_ms != 0;
    let is_plan_at_end_of_span = plan.revision == Some(plan.span.last_revision);
    is_after_plan && may_begin_in_time && (is_time_known || is_plan_at_end_of_span)
}
