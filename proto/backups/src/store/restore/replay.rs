//! Replays one plan of an [`Attempt`]: downloads one of its backups into the target, and applies
//! the log after that backup. Each [`Link`] of the plan names one stored segment of the log.
//!
//! Two clusters with the same id can write different *histories* to one object store. So the backup
//! and each segment are checked to belong to the same history before they are used.

use std::collections::BTreeSet;

use super::attempt::Attempt;
use super::download::continues;
use super::request::{Outcome, Target};
use crate::error::{Error, ErrorKind, Result};
use crate::format::documents::Manifest;
use crate::format::names::BackupName;
use crate::format::segment::Entry;
use crate::moment::Until;
use crate::rules::links::Link;
use crate::rules::plan::Plan;
use crate::store::lock::ReadLock;

/// A backup that the target has opened.
struct Loaded {
    manifest: Manifest,
    /// The entries of the first segment to apply, if it was read to compare the histories.
    first_segment: Option<Vec<Entry>>,
}

/// The segment that contains or directly follows the last entry of a backup.
struct AdjoiningSegment {
    link: Link,
    entries: Vec<Entry>,
}

impl Attempt<'_> {
    /// Tries the plan's backups until one loads, and applies the log to it. If none loads, they are
    /// all excluded from the next plan.
    pub(super) fn replay(
        &self,
        plan: &Plan,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<Outcome> {
        for backup in preferred_order(&plan.backups, self.restore.since_ms) {
            if self.unusable.borrow().failed_downloads.contains(&backup) {
                continue;
            }
            let error = match self.load(plan, &backup, target, lock) {
                Ok(Some(loaded)) => {
                    self.apply_log(plan, loaded, target, lock)?;
                    return Ok(Outcome { backup, warnings: self.warnings(plan, &backup) });
                }
                Ok(None) => {
                    self.record_failed_download(backup);
                    continue;
                }
                Err(error) => error,
            };
            self.record_failed_download(backup);
            if self.is_fatal(&error) {
                return Err(error);
            }
            let error = self.with_backup_url(&backup, error);
            self.unusable.borrow_mut().note(error);
            if !self.restore.may_replace_damaged {
                break;
            }
        }
        self.unusable.borrow_mut().excluded_backups.extend(&plan.backups);
        Err(self.combined_error())
    }

    fn record_failed_download(&self, backup: BackupName) {
        self.unusable.borrow_mut().failed_downloads.insert(backup);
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

        let adjoining = self.read_adjoining_segment(plan, name);
        if adjoining.as_ref().is_some_and(|segment| !segment.agrees_with(&manifest)) {
            let message = format!(
                "{} is of another history than the stored log: two clusters with one id have \
                written here",
                self.url(name)
            );
            self.unusable.borrow_mut().note(Error::new(ErrorKind::Damaged, message));
            return Ok(None);
        }
        // A segment that ends with the backup's last entry contains nothing to apply.
        let first_segment = adjoining.filter(|it| it.link.last > name.index).map(|it| it.entries);

        target.begin(&manifest)?;
        self.download(&manifest, target, lock)?;
        target.open(&manifest)?;
        Ok(Some(Loaded { manifest, first_segment }))
    }

    /// A read error is ignored here. It is reported later if the segment has to be applied.
    fn read_adjoining_segment(&self, plan: &Plan, backup: &BackupName) -> Option<AdjoiningSegment> {
        let link = plan.links.get(plan.links.partition_point(|link| link.last < backup.index))?;
        let entries = self.reader.segment(&link).ok()?;
        Some(AdjoiningSegment { link, entries })
    }

    /// Writes the backup's files to the target, piece by piece. An unreadable piece is recorded, so
    /// that other backups that contain it are skipped.
    fn download(
        &self,
        manifest: &Manifest,
        target: &mut dyn Target,
        lock: &mut ReadLock,
    ) -> Result<()> {
        // If a piece is unreadable, a copy that is encrypted to another set of keys may exist.
        let backups = if self.restore.may_replace_damaged { self.catalog.backups() } else { &[] };
        let fallbacks: BTreeSet<_> = backups.iter().map(|it| it.recipients).collect();
        let fallbacks = Vec::from_iter(fallbacks);
        let recipients = manifest.name.recipients;
        for (file, hash, piece) in self.reader.pieces(manifest, &fallbacks) {
            if let Err(error) = &piece {
                let mut unusable = self.unusable.borrow_mut();
                unusable.unreadable_pieces.insert((recipients, hash.to_owned()));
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

    /// Applies the entries after the backup, up to the end of the plan.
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
        let covered_by_backup = plan.links.partition_point(|it| it.last <= position.index);
        let (_, links) = plan.links.split_at(covered_by_backup);
        // `contents` yields the entries of each link in turn. The first may have been read already.
        let already_read = usize::from(first_segment.is_some());
        let unread = links.slice(already_read..links.len());
        let mut contents = first_segment.map(Ok).into_iter().chain(self.reader.segments(&unread));

        for link in links.iter() {
            if revision >= last_revision || position.index >= plan.last_index {
                break;
            }
            lock.renew();
            let Some(entries) = contents.next() else { break };
            let mut entries = match entries {
                Ok(entries) => entries,
                Err(error) => return Err(self.exclude_segment_after(revision, &link, error)),
            };
            // A segment of another history is not excluded, because no other segment would help.
            if !continues(&link, &entries, position) {
                return Err(other_history_error(&link, position.index, revision));
            }

            let wanted = position.index + 1..=link.last.min(plan.last_index);
            entries.retain(|entry| wanted.contains(&entry.index));
            position = entries.last().map_or(position, Entry::position);
            revision = match target.apply(&entries, last_revision) {
                Ok(reached) => reached,
                Err(error) => return Err(self.exclude_segment_after(revision, &link, error)),
            };
        }

        if matches!(until, Until::Revision(_)) && revision != last_revision {
            let message = format!("the log ends at revision {revision}, before {until}");
            return Err(Error::new(ErrorKind::Damaged, message));
        }
        Ok(())
    }

    /// Calls [`Self::exclude_segment`]. A report of damage also names the `revision` reached.
    fn exclude_segment_after(&self, revision: i64, link: &Link, mut error: Error) -> Error {
        if error.kind == ErrorKind::Damaged {
            error.message += &format!("; the log before it reaches revision {revision}");
        }
        self.exclude_segment(link, error)
    }
}

/// Orders `backups`, which are in the order of the log, for trying them. The target needs to see
/// the log from `since_ms` on, so the backups up to that time come first, the newest of them first.
/// The later backups follow, oldest first.
fn preferred_order(backups: &[BackupName], since_ms: i64) -> impl Iterator<Item = BackupName> {
    let earlier = backups.iter().rev().filter(move |backup| backup.unix_ms <= since_ms);
    let later = backups.iter().filter(move |backup| backup.unix_ms > since_ms);
    earlier.chain(later).copied()
}

impl AdjoiningSegment {
    /// Whether this segment and the backup belong to the same history.
    fn agrees_with(&self, manifest: &Manifest) -> bool {
        let backup_end = manifest.position();
        let has_other_term =
            |entry: &Entry| entry.index == backup_end.index && entry.term != manifest.term;
        // If the backup ends with an empty entry, its last entry with data identifies the history.
        let has_other_data = |entry: &Entry| {
            let last_with_data = manifest.last_with_data;
            last_with_data.is_some_and(|it| it.index == entry.index && it != entry.position())
        };
        continues(&self.link, &self.entries, backup_end)
            && !self.entries.iter().any(|entry| has_other_term(entry) || has_other_data(entry))
    }
}

fn other_history_error(link: &Link, index: u64, revision: i64) -> Error {
    let message = format!(
        "{} does not follow entry {index} of the same history: two clusters with one id have \
        written here; the log before it reaches revision {revision}",
        link.segment.path()
    );
    Error::new(ErrorKind::Damaged, message)
}
