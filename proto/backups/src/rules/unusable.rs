//! Records the objects that a restore could not use. The restore then makes a new plan without
//! them, and this module decides whether that plan still leads to the requested moment.

use std::collections::BTreeSet;

use super::catalog::Catalog;
use super::plan::Plan;
use crate::error::{Error, ErrorKind};
use crate::format::documents::Manifest;
use crate::format::names::{BackupName, Id, SegmentName};
use crate::moment::Until;

/// The errors that a message lists.
const NAMED_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Unusable {
    /// The segments that are left out of the next plan.
    pub segments: BTreeSet<SegmentName>,
    /// The backups that are left out of the next plan.
    pub excluded_backups: BTreeSet<BackupName>,
    /// The backups whose files are not downloaded again. Planning may still read the times in their
    /// manifests.
    pub failed_downloads: BTreeSet<BackupName>,
    /// The unreadable pieces of files, each as its set of encryption keys and its hash.
    pub pieces: BTreeSet<(Id, String)>,
    /// The sets of recipients whose private key is missing.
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

    /// The number of objects that are left out of the next plan.
    pub(crate) fn lost_count(&self) -> usize {
        self.segments.len() + self.excluded_backups.len()
    }

    /// Returns `catalog` without the segments and backups that are left out.
    pub(crate) fn rest_of(&self, catalog: &Catalog) -> Catalog {
        let rest = catalog.clone().with_backups(|it| !self.excluded_backups.contains(it));
        rest.with_segments(|it| !self.segments.contains(it))
    }

    /// Whether a download of this backup is known to fail.
    pub(crate) fn is_known_to_fail(&self, manifest: &Manifest) -> bool {
        let recipients = manifest.name.recipients;
        let mut hashes = manifest.files.iter().flat_map(|file| &file.pieces);
        self.missing_keys.contains(&recipients)
            || (!self.pieces.is_empty()
                && hashes.any(|hash| self.pieces.contains(&(recipients, hash.clone()))))
    }

    /// Whether `plan`, which was made without the unusable objects, leads to the same moment of the
    /// same history as `first`, the restore's original plan.
    pub(crate) fn allows(&self, until: Until, first: &Plan, plan: &Plan) -> bool {
        let wanted = first.span;
        let got = plan.span;
        // A plan has a warning if another timeline may contain a different history.
        let is_same_history =
            wanted.timeline == got.timeline || (first.warning.is_none() && plan.warning.is_none());
        let is_same_moment = match until {
            Until::Revision(_) => true,
            // The plan may end at an earlier index if a later heartbeat shows that the omitted
            // entries are empty.
            Until::Newest => {
                got.last_revision == wanted.last_revision
                    && (plan.last_index >= first.last_index || got.last_ms > wanted.last_ms)
            }
            // The revision must be unchanged, and no lost segment may be able to affect it. A lost
            // segment could contain further writes before the time, or the same time in another
            // timeline.
            Until::Time(unix_ms) => {
                let is_at_end = plan.revision == Some(got.last_revision);
                // A `first_ms` of 0 is an unknown time. Such a segment counts only if the plan
                // reaches the last revision of its span.
                let may_be_earlier = |lost: &SegmentName| {
                    lost.first > plan.last_index
                        && lost.first_ms <= unix_ms
                        && (lost.first_ms != 0 || is_at_end)
                };
                plan.revision == first.revision
                    && !self.segments.iter().any(may_be_earlier)
                    && self.segments.iter().all(|it| it.timeline == got.timeline)
            }
        };
        is_same_history && is_same_moment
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
            self.errors.iter().take(NAMED_MAX).map(Error::to_string).collect();
        let more = self.errors.len().saturating_sub(NAMED_MAX);
        if more > 0 {
            messages.push(format!("{more} more objects cannot be used"));
        }
        messages
    }
}
