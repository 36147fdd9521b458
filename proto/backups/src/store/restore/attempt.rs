//! One attempt to restore a moment, based on one listing of the object store.
//!
//! The attempt makes a plan, downloads a backup into the target, and applies the log segments
//! (*links*) that follow the backup. If an object is unusable, the attempt makes a new plan without
//! it. It continues as long as the new plan leads to the same moment as the first one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use super::download::{Reader, continues};
use super::request::{Outcome, Restore, Target};
use crate::error::{Error, ErrorKind, Result};
use crate::format::documents::Manifest;
use crate::format::names::{BackupName, Id, SegmentName};
use crate::format::segment::Entry;
use crate::moment::Until;
use crate::rules::catalog::{Catalog, Span};
use crate::rules::cut::Contents;
use crate::rules::links::Link;
use crate::rules::plan::{Plan, plan};
use crate::rules::unusable::Unusable;
use crate::store::lock::ReadLock;

pub(super) struct Attempt<'a> {
    restore: &'a Restore<'a>,
    catalog: &'a Catalog,
    reader: Reader<'a>,
    unusable: RefCell<Unusable>,
    first_plan: Option<Plan>,
}

/// A backup that the target has opened.
struct Loaded {
    manifest: Manifest,
    /// The entries of the first segment to apply, if it was read to compare the histories.
    first_segment: Option<Vec<Entry>>,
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

    pub(super) fn plan(&self) -> Result<Plan> {
        let rest = self.unusable.borrow().rest_of(self.catalog);
        plan(&rest, self.restore.until, self, &|timeline, revision| {
            self.command(timeline, revision)
        })
    }

    /// Formats the command that restores `revision` from `timeline`. Without a timeline, the
    /// command uses the source that the operator gave.
    fn command(&self, timeline: Option<Id>, revision: i64) -> String {
        let Restore { archive, command, .. } = *self.restore;
        let timeline = timeline.or(archive.timeline).map(|it| format!("/{it}"));
        command(&format!("{}{}", archive.location(), timeline.unwrap_or_default()), revision)
    }

    /// Makes and follows plans until one succeeds. The loop repeats only if the last round has
    /// found more unusable objects, so it terminates.
    pub(super) fn run(&mut self, target: &mut dyn Target, lock: &mut ReadLock) -> Result<Outcome> {
        loop {
            let lost_before = self.unusable.borrow().lost_count();
            let error = match self.plan() {
                Ok(plan) => {
                    let first = self.first_plan.get_or_insert_with(|| plan.clone());
                    let is_same = self.unusable.borrow().allows(self.restore.until, first, &plan);
                    if !is_same || self.has_conflicting_replacement() {
                        return Err(self.failure());
                    }
                    match self.follow(&plan, target, lock) {
                        Ok(outcome) => return Ok(outcome),
                        Err(error) => error,
                    }
                }
                // No unusable object has caused this error, so another plan would not help.
                Err(error) if lost_before == 0 && !self.unusable.borrow().has_noted(&error) => {
                    return Err(error);
                }
                Err(error) => error,
            };
            if self.is_fatal(&error) {
                return Err(error);
            }

            let unusable = self.unusable.borrow();
            if unusable.lost_count() == lost_before || !self.restore.avoids_damage {
                // If objects were lost, their errors explain the failure better than the last one.
                return match unusable.failure() {
                    Some(failure) if unusable.lost_count() > 0 => Err(failure),
                    _ => Err(error),
                };
            }
        }
    }

    /// Whether a segment that could replace a lost segment belongs to another history. That can
    /// happen if a copy of the cluster has written to the same timeline.
    fn has_conflicting_replacement(&self) -> bool {
        self.unusable.borrow().segments.iter().any(|lost| {
            let mut others = self.catalog.segments().filter(|other| other != lost);
            others
                .any(|other| other.timeline == lost.timeline && self.is_other_history(lost, &other))
        })
    }

    /// Whether two segments disagree about the time of their common first entry, or about the last
    /// entry of `lost`. An unknown time or an unreadable segment shows no disagreement.
    fn is_other_history(&self, lost: &SegmentName, other: &SegmentName) -> bool {
        let are_times_known = lost.first_ms != 0 && other.first_ms != 0;
        if lost.first == other.first && are_times_known && lost.first_ms != other.first_ms {
            return true;
        }
        if !(other.first..=other.last).contains(&lost.last) {
            return false;
        }
        let Ok(entries) = self.reader.segment(&Link::whole(*other)) else { return false };
        let same_index = entries.iter().find(|it| it.index == lost.last);
        same_index.is_some_and(|entry| entry.position().checksum != lost.checksum)
    }

    fn failure(&self) -> Error {
        let failure = self.unusable.borrow().failure();
        failure.unwrap_or_else(|| Error::new(ErrorKind::Damaged, "no backup can be used"))
    }

    /// Whether no other object can help: the operator must choose a revision, or this machine or
    /// the whole object store has failed. A listing tests whether the object store still responds.
    fn is_fatal(&self, error: &Error) -> bool {
        match error.kind {
            ErrorKind::Ambiguous | ErrorKind::Local | ErrorKind::NoSpace => true,
            ErrorKind::Unavailable => self.restore.archive.backups().is_err(),
            _ => false,
        }
    }

    /// Tries the plan's backups until one loads, and applies the log to it. The backups up to
    /// `since_ms` are tried first, newest first, and then the later ones, oldest first.
    fn follow(&self, plan: &Plan, target: &mut dyn Target, lock: &mut ReadLock) -> Result<Outcome> {
        let is_later = |backup: &&BackupName| backup.unix_ms > self.restore.since_ms;
        let earlier = plan.backups.iter().rev().filter(|backup| !is_later(backup));
        for &backup in earlier.chain(plan.backups.iter().filter(is_later)) {
            // A backup is marked as unusable before it is tried, and unmarked once it has loaded.
            // One that is already marked has failed before.
            let is_untried = self.unusable.borrow_mut().failed_downloads.insert(backup);
            if !is_untried {
                continue;
            }
            match self.load(plan, &backup, target, lock) {
                Ok(Some(loaded)) => {
                    self.unusable.borrow_mut().failed_downloads.remove(&backup);
                    self.apply_log(plan, loaded, target, lock)?;
                    return Ok(Outcome { backup, warnings: self.warnings(plan, &backup) });
                }
                Ok(None) => {}
                Err(error) => {
                    if self.is_fatal(&error) {
                        return Err(error);
                    }
                    let error = self.with_backup_url(&backup, error);
                    self.unusable.borrow_mut().note(error);
                    if !self.restore.avoids_damage {
                        break;
                    }
                }
            }
        }
        self.unusable.borrow_mut().excluded_backups.extend(&plan.backups);
        Err(self.failure())
    }

    fn url(&self, backup: &BackupName) -> String {
        format!("{}/{}", self.restore.archive.location(), backup.path())
    }

    fn with_backup_url(&self, backup: &BackupName, Error { kind, message }: Error) -> Error {
        Error::new(kind, format!("{}: {message}", self.url(backup)))
    }

    fn warnings(&self, plan: &Plan, backup: &BackupName) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(warning) = &plan.warning {
            warnings.push(warning.clone());
        }
        if backup.recipients != Id(0) && self.reader.last_unencrypted_segment.get() > backup.index {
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
        if self.restore.since_ms == Restore::SHORTEST_LOG {
            return None;
        }
        let is_missed = |span: &Span| {
            span.first_revision < span.last_revision.min(backup.revision)
                && span.last_ms.min(backup.unix_ms) > self.restore.since_ms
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

    /// Downloads a backup into the target, and opens it. Returns `None` if the backup is known to
    /// be unusable, or if it belongs to another history than the plan's log.
    fn load(
        &self,
        plan: &Plan,
        name: &BackupName,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<Option<Loaded>> {
        let manifest = self.restore.retry.run(|| self.restore.archive.manifest(name))?;
        if self.unusable.borrow().is_known_to_fail(&manifest) {
            return Ok(None);
        }

        let link = plan.links.get(plan.links.partition_point(|link| link.last < name.index));
        // The segment where the backup meets the log is read first, to compare their histories. A
        // read error is ignored here, and is reported later if the segment is needed.
        let joint = link.and_then(|link| Some((link, self.reader.segment(&link).ok()?)));
        if joint.as_ref().is_some_and(|(link, entries)| !is_on_the_log(&manifest, link, entries)) {
            let message = format!(
                "{} is of another history than the stored log: two clusters with one id have \
                written here",
                self.url(name)
            );
            self.unusable.borrow_mut().note(Error::new(ErrorKind::Damaged, message));
            return Ok(None);
        }
        let first_segment =
            joint.filter(|(link, _)| link.last > name.index).map(|(_, entries)| entries);

        target.begin(&manifest)?;
        self.download(&manifest, target, lock)?;
        target.open(&manifest)?;
        Ok(Some(Loaded { manifest, first_segment }))
    }

    fn download(
        &self,
        manifest: &Manifest,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<()> {
        // If a piece is unreadable, a copy that is encrypted to another set of keys may exist.
        let backups = if self.restore.avoids_damage { self.catalog.backups() } else { &[] };
        let fallbacks: BTreeSet<_> = backups.iter().map(|it| it.recipients).collect();
        let fallbacks = Vec::from_iter(fallbacks);
        let recipients = manifest.name.recipients;
        for (file, hash, piece) in self.reader.pieces(manifest, &fallbacks) {
            if let Err(error) = &piece {
                let mut unusable = self.unusable.borrow_mut();
                unusable.pieces.insert((recipients, hash.to_owned()));
                if error.kind == ErrorKind::Encrypted {
                    unusable.missing_keys.insert(recipients);
                }
            }
            let piece = piece?;
            lock.renew();
            target.write(file, &piece)?;
        }
        Ok(())
    }

    fn apply_log(
        &self,
        plan: &Plan,
        Loaded { manifest, first_segment }: Loaded,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<()> {
        let until = self.restore.until;
        let last_revision = if let Until::Revision(revision) = until { revision } else { i64::MAX };
        let mut position = manifest.position();
        let mut revision = manifest.name.revision;
        let (_, links) =
            plan.links.split_at(plan.links.partition_point(|it| it.last <= position.index));
        let first_unread = if first_segment.is_some() { 1 } else { 0 };
        let unread = links.slice(first_unread..links.len());
        let mut segments = first_segment.map(Ok).into_iter().chain(self.reader.segments(&unread));

        for link in links.iter() {
            if revision >= last_revision || position.index >= plan.last_index {
                break;
            }
            lock.renew();
            let Some(entries) = segments.next() else { break };
            let mut entries = match entries {
                Ok(entries) => entries,
                Err(error) => return Err(self.mark_segment_lost_after(revision, &link, error)),
            };
            // A segment of another history is not marked as lost, because no other segment would
            // help.
            if !continues(&link, &entries, position) {
                return Err(other_history_error(&link, position.index, revision));
            }

            let wanted = position.index + 1..=link.last.min(plan.last_index);
            entries.retain(|entry| wanted.contains(&entry.index));
            position = entries.last().map_or(position, Entry::position);
            revision = match target.apply(&entries, last_revision) {
                Ok(reached) => reached,
                Err(error) => return Err(self.mark_segment_lost_after(revision, &link, error)),
            };
        }

        if matches!(until, Until::Revision(_)) && revision != last_revision {
            let message = format!("the log ends at revision {revision}, before {until}");
            return Err(Error::new(ErrorKind::Damaged, message));
        }
        Ok(())
    }

    /// Like [`Self::mark_segment_lost`], but a report of damage also names the `revision` reached.
    fn mark_segment_lost_after(&self, revision: i64, link: &Link, mut error: Error) -> Error {
        if error.kind == ErrorKind::Damaged {
            error.message += &format!("; the log before it reaches revision {revision}");
        }
        self.mark_segment_lost(link, error)
    }

    /// Leaves the segment out of the next plan, records `error` as the reason, and returns it.
    fn mark_segment_lost(&self, link: &Link, error: Error) -> Error {
        let mut unusable = self.unusable.borrow_mut();
        unusable.segments.insert(link.segment);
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
        self.reader.segment(link).map_err(|error| self.mark_segment_lost(link, error))
    }

    fn now_ms(&self) -> i64 {
        self.restore.archive.clocks().now().latest_ms()
    }
}

/// Whether the backup and the log belong to the same history. `link` is the segment that contains
/// or directly follows the backup's last entry, and `entries` are its entries.
fn is_on_the_log(manifest: &Manifest, link: &Link, entries: &[Entry]) -> bool {
    let own = manifest.position();
    let is_same = |entry: &Entry| {
        (entry.index != own.index || entry.term == manifest.term)
            && manifest
                .last_with_data
                .is_none_or(|it| it.index != entry.index || it == entry.position())
    };
    continues(link, entries, own) && entries.iter().all(is_same)
}

fn other_history_error(link: &Link, index: u64, revision: i64) -> Error {
    let message = format!(
        "{} does not follow entry {index} of the same history: two clusters with one id have \
        written here; the log before it reaches revision {revision}",
        link.segment.path()
    );
    Error::new(ErrorKind::Damaged, message)
}
