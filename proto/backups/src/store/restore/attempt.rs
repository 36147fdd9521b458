//! One attempt to restore a moment, based on one listing of the object store.
//!
//! The attempt makes a plan, which names the backups to start from and the log segments after them,
//! and replays it into the target (`replay.rs`). If a backup or a segment proves unusable, the
//! attempt records the error and *excludes* the object: it makes a new plan without it. It
//! continues as long as the new plan leads to the same moment as the first one.

use std::cell::{Cell, RefCell};

use super::download::Reader;
use super::request::{Outcome, Restore, Target};
use crate::error::{Error, ErrorKind, Result};
use crate::format::documents::Manifest;
use crate::format::names::{BackupName, Id, SegmentName};
use crate::format::segment::Entry;
use crate::rules::catalog::Catalog;
use crate::rules::links::Link;
use crate::rules::plan::{Plan, plan};
use crate::rules::unusable::Unusable;
use crate::rules::writes::Contents;
use crate::store::lock::ReadLock;

pub(super) struct Attempt<'a> {
    pub restore: &'a Restore<'a>,
    pub catalog: &'a Catalog,
    pub reader: Reader<'a>,
    /// The excluded objects and their errors. This is a cell because the planner reads objects
    /// through [`Contents`], which takes `&self`, and a failed read excludes the object.
    pub unusable: RefCell<Unusable>,
    first_plan: Option<Plan>,
}

/// Why a plan could not be made or replayed.
enum PlanFailure {
    /// No other plan can help. The operator gets this error.
    Final(Error),
    /// A plan without the excluded objects may succeed.
    Avoidable(Error),
}

impl<'a> Attempt<'a> {
    pub(super) fn new(restore: &'a Restore<'a>, catalog: &'a Catalog) -> Self {
        let Restore { archive, identities, retry, .. } = *restore;
        let reader = Reader { archive, identities, retry, last_unencrypted_segment: Cell::new(0) };
        Self { restore, catalog, reader, unusable: RefCell::default(), first_plan: None }
    }

    pub(super) fn into_first_plan(self) -> Option<Plan> {
        self.first_plan
    }

    /// Makes a plan without the excluded objects. The planner reads manifests and segments, and
    /// those that it cannot read are excluded from the next plan.
    pub(super) fn plan(&self) -> Result<Plan> {
        let rest = self.unusable.borrow().rest_of(self.catalog);
        let contents: &dyn Contents = self;
        let command = |timeline, revision| self.command(timeline, revision);
        plan(&rest, self.restore.until, contents, &command)
    }

    /// Formats the command that restores `revision` from `timeline`. Without a timeline, the
    /// command uses the source that the operator gave.
    pub(super) fn command(&self, timeline: Option<Id>, revision: i64) -> String {
        let Restore { archive, command, .. } = *self.restore;
        let timeline = timeline.or(archive.timeline).map(|it| format!("/{it}"));
        command(&format!("{}{}", archive.location(), timeline.unwrap_or_default()), revision)
    }

    /// Makes and replays plans until one succeeds. The loop repeats only if the last plan has
    /// excluded more objects, so it terminates.
    pub(super) fn run(&mut self, target: &mut dyn Target, lock: &mut ReadLock) -> Result<Outcome> {
        loop {
            let excluded_before = self.excluded_count();
            let error = match self.try_next_plan(target, lock) {
                Ok(outcome) => return Ok(outcome),
                Err(PlanFailure::Final(error)) => return Err(error),
                Err(PlanFailure::Avoidable(error)) => error,
            };
            let has_excluded_more = self.excluded_count() != excluded_before;
            if !has_excluded_more || !self.restore.may_replace_damaged {
                return Err(self.error_to_report(error));
            }
        }
    }

    /// Makes one plan, and replays it if it leads to the same moment as the first plan.
    fn try_next_plan(
        &mut self,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> std::result::Result<Outcome, PlanFailure> {
        let had_exclusions = self.excluded_count() > 0;
        let plan = self.plan().map_err(|error| {
            let is_about_unusable_object = self.unusable.borrow().has_noted(&error);
            if had_exclusions || is_about_unusable_object {
                self.classify(error)
            } else {
                PlanFailure::Final(error)
            }
        })?;

        let first = self.first_plan.get_or_insert_with(|| plan.clone());
        let is_same_moment = self.unusable.borrow().is_equivalent(self.restore.until, first, &plan);
        if !is_same_moment || self.has_conflicting_replacement() {
            return Err(PlanFailure::Final(self.combined_error()));
        }
        self.replay(&plan, target, lock).map_err(|error| self.classify(error))
    }

    fn excluded_count(&self) -> usize {
        self.unusable.borrow().excluded_count()
    }

    fn classify(&self, error: Error) -> PlanFailure {
        if self.is_fatal(&error) {
            PlanFailure::Final(error)
        } else {
            PlanFailure::Avoidable(error)
        }
    }

    /// If objects were excluded, their errors explain the failure better than `last_error` does.
    fn error_to_report(&self, last_error: Error) -> Error {
        if self.excluded_count() == 0 {
            return last_error;
        }
        self.unusable.borrow().failure().unwrap_or(last_error)
    }

    /// Whether a segment that could replace an excluded one belongs to another history. That can
    /// happen if a copy of the cluster has written to the same timeline.
    fn has_conflicting_replacement(&self) -> bool {
        self.unusable.borrow().excluded_segments.iter().any(|excluded| {
            let mut others = self.catalog.segments().filter(|other| other != excluded);
            others.any(|other| {
                other.timeline == excluded.timeline && self.is_other_history(excluded, &other)
            })
        })
    }

    /// Whether two segments disagree about the time of their common first entry, or about the last
    /// entry of `excluded`. An unknown time or an unreadable segment shows no disagreement.
    fn is_other_history(&self, excluded: &SegmentName, other: &SegmentName) -> bool {
        let are_times_known = excluded.first_ms != 0 && other.first_ms != 0;
        if excluded.first == other.first && are_times_known && excluded.first_ms != other.first_ms {
            return true;
        }
        if !(other.first..=other.last).contains(&excluded.last) {
            return false;
        }
        let Ok(entries) = self.reader.segment(&Link::of_whole_segment(*other)) else {
            return false;
        };
        let same_index = entries.iter().find(|it| it.index == excluded.last);
        same_index.is_some_and(|entry| entry.position().checksum != excluded.checksum)
    }

    /// Combines the errors of all unusable objects.
    pub(super) fn combined_error(&self) -> Error {
        let failure = self.unusable.borrow().failure();
        failure.unwrap_or_else(|| Error::new(ErrorKind::Damaged, "no backup can be used"))
    }

    /// Whether no other object can help: the operator must choose a revision, or this machine or
    /// the whole object store has failed. A listing tests whether the object store still responds.
    pub(super) fn is_fatal(&self, error: &Error) -> bool {
        match error.kind {
            ErrorKind::Ambiguous | ErrorKind::Local | ErrorKind::NoSpace => true,
            ErrorKind::Unavailable => self.restore.archive.backups().is_err(),
            _ => false,
        }
    }

    pub(super) fn url(&self, backup: &BackupName) -> String {
        format!("{}/{}", self.restore.archive.location(), backup.path())
    }

    pub(super) fn with_backup_url(
        &self,
        backup: &BackupName,
        Error { kind, message }: Error,
    ) -> Error {
        Error::new(kind, format!("{}: {message}", self.url(backup)))
    }

    /// Leaves the segment out of the next plan, records `error` as the reason, and returns it.
    pub(super) fn exclude_segment(&self, link: &Link, error: Error) -> Error {
        let mut unusable = self.unusable.borrow_mut();
        unusable.excluded_segments.insert(link.segment);
        unusable.note(error.clone());
        error
    }
}

impl Contents for Attempt<'_> {
    fn manifest(&self, name: &BackupName) -> Result<Manifest> {
        let manifest = self.restore.retry.run(|| self.restore.archive.manifest(name));
        let manifest = manifest.map_err(|error| self.with_backup_url(name, error));
        if let Err(error) = &manifest {
            let mut unusable = self.unusable.borrow_mut();
            unusable.excluded_backups.insert(*name);
            unusable.note(error.clone());
        }
        manifest
    }

    fn entries(&self, link: &Link) -> Result<Vec<Entry>> {
        self.reader.segment(link).map_err(|error| self.exclude_segment(link, error))
    }

    fn now_ms(&self) -> i64 {
        self.restore.archive.clocks().now().latest_ms()
    }
}
