//! Passes a backup and the log after it to a target, by one listing. An object that cannot be used
//! counts as lost, and the attempt goes on for as long as the others lead to the same moment.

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
    next: Option<Vec<Entry>>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(restore: &'a Restore<'a>, catalog: &'a Catalog) -> Self {
        let Restore { archive, identities, retry, .. } = *restore;
        let reader = Reader { archive, identities, retry, last_plain: Cell::new(0) };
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

    /// The command for a revision of `timeline`, or of the source as the operator has named it.
    fn command(&self, timeline: Option<Id>, revision: i64) -> String {
        let Restore { archive, command, .. } = *self.restore;
        let timeline = timeline.or(archive.timeline).map(|it| format!("/{it}"));
        command(&format!("{}{}", archive.location(), timeline.unwrap_or_default()), revision)
    }

    /// Each round ends the attempt, or leaves more objects out of the next plan.
    pub(super) fn run(&mut self, target: &mut dyn Target, lock: &mut ReadLock) -> Result<Outcome> {
        loop {
            let lost = self.unusable.borrow().lost();
            let error = match self.plan() {
                Ok(plan) => {
                    let first = self.first_plan.get_or_insert_with(|| plan.clone());
                    let is_same = self.unusable.borrow().allows(self.restore.until, first, &plan);
                    if !is_same || self.has_rival() {
                        return Err(self.failure());
                    }
                    match self.follow(&plan, target, lock) {
                        Ok(outcome) => return Ok(outcome),
                        Err(error) => self.unless_fatal(error)?,
                    }
                }
                Err(error) if lost == 0 && !self.unusable.borrow().has(&error) => {
                    return Err(error);
                }
                Err(error) => self.unless_fatal(error)?,
            };
            let unusable = self.unusable.borrow();
            if unusable.lost() == lost || !self.restore.avoids_damage {
                return match unusable.failure() {
                    Some(failure) if unusable.lost() > 0 => Err(failure),
                    _ => Err(error),
                };
            }
        }
    }

    /// Whether a segment that could replace a lost one is of another history. A copy of the cluster
    /// may have written to the same timeline.
    fn has_rival(&self) -> bool {
        let differs = |lost: &SegmentName, other: &SegmentName| {
            let times = [lost.first_ms, other.first_ms];
            let begins_differently =
                lost.first == other.first && !times.contains(&0) && lost.first_ms != other.first_ms;
            let at_end = || {
                let entries = self.reader.segment(&Link::whole(*other)).ok()?;
                Some(entries.iter().find(|it| it.index == lost.last)?.position().checksum)
            };
            let contains_end = (other.first..=other.last).contains(&lost.last);
            begins_differently || (contains_end && at_end().is_some_and(|it| it != lost.checksum))
        };
        self.unusable.borrow().segments.iter().any(|lost| {
            let mut others = self.catalog.segments().filter(|other| other != lost);
            others.any(|other| other.timeline == lost.timeline && differs(lost, &other))
        })
    }

    fn failure(&self) -> Error {
        let failure = self.unusable.borrow().failure();
        failure.unwrap_or_else(|| Error::new(ErrorKind::Damaged, "no backup can be used"))
    }

    /// Fails if no other object can help: the operator must choose, or this machine or the whole
    /// object store has failed.
    fn unless_fatal(&self, error: Error) -> Result<Error> {
        match error.kind {
            ErrorKind::Ambiguous | ErrorKind::Local | ErrorKind::NoSpace => Err(error),
            ErrorKind::Unavailable if self.restore.archive.backups().is_err() => Err(error),
            _ => Ok(error),
        }
    }

    fn follow(&self, plan: &Plan, target: &mut dyn Target, lock: &mut ReadLock) -> Result<Outcome> {
        let is_later = |backup: &&BackupName| backup.unix_ms > self.restore.since_ms;
        let earlier = plan.backups.iter().rev().filter(|backup| !is_later(backup));
        for &backup in earlier.chain(plan.backups.iter().filter(is_later)) {
            if !self.unusable.borrow_mut().backups.insert(backup) {
                continue;
            }
            match self.load(plan, &backup, target, lock) {
                Ok(Some(loaded)) => {
                    self.unusable.borrow_mut().backups.remove(&backup);
                    self.apply_log(plan, loaded, target, lock)?;
                    return Ok(Outcome { backup, warnings: self.warnings(plan, &backup) });
                }
                Ok(None) => {}
                Err(error) => {
                    let error = self.of_backup(&backup, self.unless_fatal(error)?);
                    self.unusable.borrow_mut().note(error);
                    if !self.restore.avoids_damage {
                        break;
                    }
                }
            }
        }
        self.unusable.borrow_mut().manifests.extend(&plan.backups);
        Err(self.failure())
    }

    fn url(&self, backup: &BackupName) -> String {
        format!("{}/{}", self.restore.archive.location(), backup.path())
    }

    fn of_backup(&self, backup: &BackupName, Error { kind, message }: Error) -> Error {
        Error::new(kind, format!("{}: {message}", self.url(backup)))
    }

    fn warnings(&self, plan: &Plan, backup: &BackupName) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(warning) = &plan.warning {
            warnings.push(warning.clone());
        }
        if backup.recipients != Id(0) && self.reader.last_plain.get() > backup.index {
            let mixed = "the backup is encrypted, but a part of the log after it is not: give \
                every sidecar the same METASTORE_BACKUP_RECIPIENTS";
            warnings.push(mixed.to_owned());
        }
        if let Some(warning) = self.earlier_log(backup) {
            warnings.push(warning);
        }
        warnings.extend(self.unusable.borrow().warnings());
        warnings
    }

    /// Names a part of the log that was asked for, and that ends before `backup`.
    fn earlier_log(&self, backup: &BackupName) -> Option<String> {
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

    /// `None`: the backup is known to fail, or the log of the plan is of another history.
    fn load(
        &self,
        plan: &Plan,
        name: &BackupName,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<Option<Loaded>> {
        let manifest = self.restore.retry.run(|| self.restore.archive.manifest(name))?;
        if self.unusable.borrow().spoils(&manifest) {
            return Ok(None);
        }

        let link = plan.links.get(plan.links.partition_point(|link| link.last < name.index));
        // A segment that cannot be read is reported if it is needed.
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
        let next = joint.filter(|(link, _)| link.last > name.index).map(|(_, entries)| entries);

        target.begin(&manifest)?;
        self.download(&manifest, target, lock)?;
        target.open(&manifest)?;
        Ok(Some(Loaded { manifest, next }))
    }

    fn download(
        &self,
        manifest: &Manifest,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<()> {
        // A piece that cannot be read may also be stored for other recipients.
        let backups = if self.restore.avoids_damage { self.catalog.backups() } else { &[] };
        let fallbacks: BTreeSet<_> = backups.iter().map(|it| it.recipients).collect();
        let fallbacks = Vec::from_iter(fallbacks);
        let recipients = manifest.name.recipients;
        for (file, hash, piece) in self.reader.pieces(manifest, &fallbacks) {
            let piece = piece.inspect_err(|error| {
                let mut unusable = self.unusable.borrow_mut();
                unusable.pieces.insert((recipients, hash.to_owned()));
                if error.kind == ErrorKind::Encrypted {
                    unusable.keys.insert(recipients);
                }
            })?;
            lock.renew();
            target.write(file, &piece)?;
        }
        Ok(())
    }

    fn apply_log(
        &self,
        plan: &Plan,
        Loaded { manifest, next }: Loaded,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<()> {
        let until = self.restore.until;
        let last_revision = if let Until::Revision(revision) = until { revision } else { i64::MAX };
        let mut position = manifest.position();
        let mut revision = manifest.name.revision;
        let (_, links) =
            plan.links.split_at(plan.links.partition_point(|it| it.last <= position.index));
        let first_unread = if next.is_some() { 1 } else { 0 };
        let unread = links.slice(first_unread..links.len());
        let mut segments = next.map(Ok).into_iter().chain(self.reader.segments(&unread));

        for link in links.iter() {
            if revision >= last_revision || position.index >= plan.last_index {
                break;
            }
            lock.renew();
            let Some(entries) = segments.next() else { break };
            // No other segment helps then.
            if entries.as_ref().is_ok_and(|it| !continues(&link, it, position)) {
                return Err(other_history(&link, position.index, revision));
            }
            let mut apply = |mut entries: Vec<Entry>| {
                let wanted = position.index + 1..=link.last.min(plan.last_index);
                entries.retain(|entry| wanted.contains(&entry.index));
                position = entries.last().map_or(position, Entry::position);
                target.apply(&entries, last_revision)
            };
            revision = entries.and_then(&mut apply).map_err(|mut error| {
                if error.kind == ErrorKind::Damaged {
                    error.message += &format!("; the log before it reaches revision {revision}");
                }
                self.lose_segment(&link, error)
            })?;
        }

        if matches!(until, Until::Revision(_)) && revision != last_revision {
            let message = format!("the log ends at revision {revision}, before {until}");
            return Err(Error::new(ErrorKind::Damaged, message));
        }
        Ok(())
    }

    fn lose_segment(&self, link: &Link, error: Error) -> Error {
        let mut unusable = self.unusable.borrow_mut();
        unusable.segments.insert(link.segment);
        unusable.note(error.clone());
        error
    }
}

impl Contents for Attempt<'_> {
    fn manifest(&self, name: &BackupName) -> Result<Manifest> {
        let manifest = self.restore.retry.run(|| self.restore.archive.manifest(name));
        manifest.map_err(|error| self.of_backup(name, error)).inspect_err(|error| {
            let mut unusable = self.unusable.borrow_mut();
            unusable.manifests.insert(*name);
            unusable.note(error.clone());
        })
    }

    fn entries(&self, link: &Link) -> Result<Vec<Entry>> {
        self.reader.segment(link).map_err(|error| self.lose_segment(link, error))
    }

    fn now_ms(&self) -> i64 {
        self.restore.archive.clocks().now().latest_ms()
    }
}

/// `entries` are those of the link that has the backup's index, or follows it.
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

fn other_history(link: &Link, index: u64, revision: i64) -> Error {
    let message = format!(
        "{} does not follow entry {index} of the same history: two clusters with one id have \
        written here; the log before it reaches revision {revision}",
        link.segment.path()
    );
    Error::new(ErrorKind::Damaged, message)
}
