//! Deletes the objects that retention no longer keeps.
//!
//! A backup consists of a manifest and the *pieces* of its files, which backups share. Manifests
//! are deleted first, then log segments, and then the pieces that no manifest refers to. An
//! interrupted run therefore leaves only complete backups.
//!
//! A run holds a lock in the object store. Long operations call `renew` regularly, which renews
//! that lock, and fails if the run must stop.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use super::archive::{Archive, Renew};
use super::lock::Lock;
use crate::error::{Error, ErrorKind, Result};
use crate::format::digest::is_hash;
use crate::format::names::{BACKUPS, BackupName, FILES, Heartbeat, Id, PieceKey, SegmentName};
use crate::rules::retention::{Retention, expired};

/// Objects that are deleted between two renewals of the lock.
const OBJECTS_PER_BATCH: usize = 256;
/// Retention pauses for this time after the object store's clock was set (a *step*), so that a
/// mistake can be corrected.
const PAUSE_AFTER_CLOCK_STEP: Duration = Duration::from_secs(24 * 3600);

/// The numbers of deleted objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    pub backups: usize,
    pub segments: usize,
    pub pieces: usize,
}

/// The outcome of deleting the expired manifests, segments and heartbeats.
struct Deletion {
    /// The numbers of deleted manifests and segments, or the first failure to delete an object.
    /// A run that holds the lock still deletes pieces before it reports that failure.
    counts: Result<Pruned>,
    /// The pieces that the remaining manifests refer to.
    referenced: BTreeSet<PieceKey>,
}

impl Archive {
    /// Runs retention once. Returns `None` if another process holds a lock. If a manifest that is
    /// to be kept cannot be read, the run fails and deletes nothing, because that manifest may
    /// refer to any piece.
    ///
    /// Ages are computed from this host's clock or the object store's, whichever is earlier, so
    /// that a clock that is ahead cannot expire the log. Once `is_cancelled` returns true, the run
    /// fails at its next step, and releases its lock.
    pub fn prune(
        &self,
        keep: &Retention,
        holder: Id,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<Pruned>> {
        let started_ms = self.clocks().now().earliest_ms();
        self.check_clock_has_not_stepped()?;

        let mut check_cancelled = || {
            if is_cancelled() {
                return Err(Error::new(ErrorKind::Unavailable, "retention was cancelled"));
            }
            Ok(())
        };
        let lock = self.lock_or_free_space(keep, holder, started_ms, &mut check_cancelled)?;
        let Some(mut lock) = lock else { return Ok(None) };
        let expired_locks = std::mem::take(&mut lock.expired_locks);

        // `started_ms` may lack a recent sample of the object store's clock, so it is capped by the
        // time at which the object store wrote the lock.
        let as_of_ms = started_ms.min(lock.taken_ms);
        let mut renew = || {
            check_cancelled()?;
            lock.renew()
        };
        let deletion = self.delete_expired(keep, as_of_ms, &mut renew)?;
        let unreferenced = self.unreferenced_pieces(&deletion.referenced, &mut renew)?;
        let deleted_pieces =
            self.delete_in_batches(unreferenced.into_iter().map(|(_, name)| name), &mut renew);
        // Expired locks protect nothing, so deleting them does not rely on this run's lock.
        let deleted_locks = self.delete_in_batches(expired_locks.into_iter(), &mut || Ok(()));

        // Every deletion has been tried. If several have failed, the first one below is reported.
        let pieces = deleted_pieces?;
        let counts = deletion.counts?;
        deleted_locks?;
        Ok(Some(Pruned { pieces, ..counts }))
    }

    /// Samples the object store's clock, and fails if that clock was set recently.
    fn check_clock_has_not_stepped(&self) -> Result<()> {
        self.read_clock();
        if self.clocks().has_stepped_within(PAUSE_AFTER_CLOCK_STEP) {
            let message = "the clock of the object store was set, so retention pauses for a day; \
                if the time is right, restart the sidecar to end the pause";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        Ok(())
    }

    /// Takes the lock for retention. Returns `None` if another process holds a lock.
    ///
    /// A full object store cannot store the lock. Only the deletion of pieces requires the lock, so
    /// if the write is refused, expired manifests and segments are deleted first to free space.
    fn lock_or_free_space(
        &self,
        keep: &Retention,
        holder: Id,
        started_ms: i64,
        check_cancelled: &mut dyn FnMut() -> Result<()>,
    ) -> Result<Option<Lock>> {
        match Lock::for_prune(self, holder) {
            Err(error) if matches!(error.kind, ErrorKind::Refused | ErrorKind::NoSpace) => {
                // There is no lock to renew, and none to supply a time by the object store's clock.
                let as_of_ms = started_ms.min(self.last_manifest_written_ms()?);
                let deletion = self.delete_expired(keep, as_of_ms, check_cancelled)?;
                deletion.counts?;
                Lock::for_prune(self, holder)
            }
            lock_or_other_error => lock_or_other_error,
        }
    }

    /// When the last manifest was written, by the object store's clock; 0 if there is none.
    fn last_manifest_written_ms(&self) -> Result<i64> {
        let manifest_times = self.objects.list(BACKUPS, None, |it| Some(it.modified_ms))?;
        Ok(manifest_times.into_iter().max().unwrap_or_default())
    }

    /// Lists the modification time and the name of each piece that is not `referenced`. The oldest
    /// pieces come first, because a bucket with a retention period refuses to delete recent ones.
    fn unreferenced_pieces(
        &self,
        referenced: &BTreeSet<PieceKey>,
        renew: Renew<'_>,
    ) -> Result<Vec<(i64, String)>> {
        let mut unreferenced = Vec::new();
        self.objects.visit(FILES, None, |object| {
            let is_piece = object.name.rsplit('/').next().is_some_and(is_hash);
            if is_piece && !referenced.contains(&PieceKey::of(&object.name)) {
                unreferenced.push((object.modified_ms, object.name));
            }
            renew()
        })?;
        unreferenced.sort_unstable();
        Ok(unreferenced)
    }

    /// Deletes the manifests, segments and heartbeats that have expired at `as_of_ms`, as far as
    /// the bucket allows. Returns an error if the run must not go on to delete pieces.
    fn delete_expired(
        &self,
        keep: &Retention,
        as_of_ms: i64,
        renew: Renew<'_>,
    ) -> Result<Deletion> {
        let expired = expired(&self.catalog_with(renew)?, keep, as_of_ms);
        let mut referenced = self
            .referenced_pieces(&expired.backups, renew)
            .map_err(|it| with_remedy_for_damage(&it))?;

        let deleted_manifests =
            self.delete_in_batches(expired.backups.iter().map(BackupName::path), renew);
        if let Err(error) = &deleted_manifests {
            // The run stops if no manifest could be deleted. If it went on, every run in a bucket
            // that allows no deletes would read a growing number of expired manifests.
            if self.all_exist(&expired.backups)? {
                return Err(error.clone());
            }
            // Some expired manifests may remain, and their pieces must remain too. So the manifests
            // are read again, and none is excluded.
            referenced = self.referenced_pieces(&[], renew)?;
        }

        let segments = || expired.segments.iter().map(|link| link.segment);
        let deleted_segments = self.delete_in_batches(segments().map(|it| it.path()), renew);
        let deleted_heartbeats =
            self.delete_in_batches(expired.heartbeats.iter().map(Heartbeat::path), renew);
        self.remove_empty_directories(segments());

        let counts = match (deleted_manifests, deleted_segments, deleted_heartbeats) {
            (Ok(backups), Ok(segments), Ok(_)) => Ok(Pruned { backups, segments, pieces: 0 }),
            (Err(error), _, _) | (_, Err(error), _) | (_, _, Err(error)) => Err(error),
        };
        Ok(Deletion { counts, referenced })
    }

    /// Whether the manifests of all `backups` are still in the object store.
    fn all_exist(&self, backups: &[BackupName]) -> Result<bool> {
        let existing = self.backups()?;
        Ok(backups.iter().all(|it| existing.binary_search(it).is_ok()))
    }

    /// If the object store is a local directory, removes the subdirectories of `segments` that have
    /// become empty.
    fn remove_empty_directories(&self, segments: impl Iterator<Item = SegmentName>) {
        let Some(root) = self.location().directory() else { return };
        let directories: HashSet<_> = segments.filter_map(|it| it.directories().next()).collect();
        for directory in directories {
            // This fails for a directory that still contains segments.
            drop(std::fs::remove_dir(root.join(directory)));
        }
    }

    /// Reads all manifests except the `excluded` ones, and returns the pieces that they refer to.
    fn referenced_pieces(
        &self,
        excluded: &[BackupName],
        renew: Renew<'_>,
    ) -> Result<BTreeSet<PieceKey>> {
        let mut referenced = BTreeSet::new();
        for path in self.objects.list(BACKUPS, None, |it| Some(it.name))? {
            let Some(name) = BackupName::parse(&path) else {
                // A later format may name its manifests in another way.
                if path.ends_with(".json") {
                    return Err(Error::damaged(&path, "this release does not know such a name"));
                }
                continue;
            };
            if !excluded.contains(&name) {
                renew()?;
                let files = match self.manifest(&name) {
                    // Another member's retention has just deleted it.
                    Err(error) if error.kind == ErrorKind::Missing => continue,
                    manifest => manifest?.files,
                };
                let hashes = files.into_iter().flat_map(|file| file.pieces);
                referenced.extend(hashes.map(|hash| PieceKey::new(name.recipients, &hash)));
            }
        }
        Ok(referenced)
    }

    /// Deletes the objects in batches, and returns their number. A failed batch ends the deletion.
    fn delete_in_batches(
        &self,
        mut names: impl Iterator<Item = String>,
        renew: Renew<'_>,
    ) -> Result<usize> {
        let mut count = 0;
        loop {
            let batch: Vec<_> = names.by_ref().take(OBJECTS_PER_BATCH).collect();
            if batch.is_empty() {
                return Ok(count);
            }
            renew()?;
            self.objects.delete(&batch)?;
            count += batch.len();
        }
    }
}

/// If `error` reports a damaged manifest, adds what the operator must do about it.
fn with_remedy_for_damage(error: &Error) -> Error {
    let remedy = match error.kind {
        ErrorKind::Damaged => "; no old backup is deleted until that object is removed",
        _ => "",
    };
    Error::new(error.kind, format!("{error}{remedy}"))
}
