//! The objects that a restore has found to be unusable, and the way around them.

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
    /// They count as lost in the next plan.
    pub segments: BTreeSet<SegmentName>,
    pub manifests: BTreeSet<BackupName>,
    /// No file of these is loaded again, but their manifests still date the log.
    pub backups: BTreeSet<BackupName>,
    /// By their recipients and their hash.
    pub pieces: BTreeSet<(Id, String)>,
    /// The sets of recipients whose private key is missing.
    pub keys: BTreeSet<Id>,
    /// Why, in the order in which they were found.
    errors: Vec<Error>,
}

impl Unusable {
    pub(crate) fn note(&mut self, error: Error) {
        if !self.has(&error) {
            self.errors.push(error);
        }
    }

    pub(crate) fn has(&self, error: &Error) -> bool {
        self.errors.contains(error)
    }

    /// The number of objects that count as lost.
    pub(crate) fn lost(&self) -> usize {
        self.segments.len() + self.manifests.len()
    }

    pub(crate) fn rest_of(&self, catalog: &Catalog) -> Catalog {
        let rest = catalog.clone().with_backups(|it| !self.manifests.contains(it));
        rest.with_segments(|it| !self.segments.contains(it))
    }

    /// Whether a download of this backup is known to fail.
    pub(crate) fn spoils(&self, manifest: &Manifest) -> bool {
        let recipients = manifest.name.recipients;
        let mut hashes = manifest.files.iter().flat_map(|file| &file.pieces);
        self.keys.contains(&recipients)
            || (!self.pieces.is_empty()
                && hashes.any(|hash| self.pieces.contains(&(recipients, hash.clone()))))
    }

    /// Whether `plan`, which was made without these objects, leads to the moment that was asked
    /// for. `first` is the first plan that could be made.
    pub(crate) fn allows(&self, until: Until, first: &Plan, plan: &Plan) -> bool {
        let wanted = first.end;
        let got = plan.end;
        let is_same_history =
            wanted.timeline == got.timeline || (first.warning.is_none() && plan.warning.is_none());
        let is_same_moment = match until {
            Until::Revision(_) => true,
            // A heartbeat may show that the entries after the log are empty.
            Until::Newest => {
                got.last_revision == wanted.last_revision
                    && (plan.last_index >= first.last_index || got.last_ms > wanted.last_ms)
            }
            // Another history may have had the time in a segment that cannot be read.
            Until::Time(unix_ms) => {
                let is_at_end = plan.revision == Some(got.last_revision);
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
        self.named().into_iter().map(|it| format!("{it}; the restore uses other objects")).collect()
    }

    /// The first error determines the kind.
    pub(crate) fn failure(&self) -> Option<Error> {
        let kind = match self.errors.first()?.kind {
            ErrorKind::Missing => ErrorKind::Damaged,
            kind => kind,
        };
        Some(Error::new(kind, self.named().join("; ")))
    }

    fn named(&self) -> Vec<String> {
        let mut named: Vec<_> = self.errors.iter().take(NAMED_MAX).map(Error::to_string).collect();
        let more = self.errors.len().saturating_sub(NAMED_MAX);
        if more > 0 {
            named.push(format!("{more} more objects cannot be used"));
        }
        named
    }
}
