//! Deletes what retention no longer keeps: manifests first, then segments, then the pieces that no
//! manifest names. So a run that is cut short leaves only whole backups.

use std::collections::HashSet;

use super::archive::Archive;
use super::lock::Lock;
use crate::backup::error::{Error, ErrorKind, Result};
use crate::backup::format::digest::is_hash;
use crate::backup::format::names::{BACKUPS, BackupName, FILES, Id, SegmentName, piece_path};
use crate::backup::rules::retention::{Retention, expired};

/// Objects that are deleted between two renewals of the lock.
const BATCH: usize = 256;

/// The numbers of deleted objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    pub backups: usize,
    pub segments: usize,
    pub pieces: usize,
}

impl Archive {
    /// `None`: another process uploads a backup, so nothing was deleted. Nothing is deleted either
    /// if a manifest that is kept cannot be read: it may name any piece.
    pub fn prune(&self, keep: &Retention, now_ms: i64, holder: Id) -> Result<Option<Pruned>> {
        let Some(mut lock) = Lock::for_prune(self, holder)? else { return Ok(None) };
        let expired = expired(&self.catalog()?, keep, now_ms);
        let named = self.named_pieces(&expired.backups, &mut lock).map_err(|error| {
            let remedy = match error.kind {
                ErrorKind::Damaged => "; no old backup is deleted until that object is removed",
                _ => "",
            };
            Error::new(error.kind, format!("{error}{remedy}"))
        })?;
        let unnamed = self.objects.list(FILES, None, |it| {
            let is_piece = it.name.rsplit('/').next().is_some_and(is_hash);
            (is_piece && !named.contains(&it.name)).then_some(it.name)
        })?;
        let pruned = Pruned {
            backups: self.delete(expired.backups.iter().map(BackupName::path), &mut lock)?,
            segments: self.delete(expired.segments.iter().map(SegmentName::path), &mut lock)?,
            pieces: self.delete(unnamed.into_iter(), &mut lock)?,
        };
        self.objects.delete(&lock.expired)?;
        Ok(Some(pruned))
    }

    fn named_pieces(&self, expired: &[BackupName], lock: &mut Lock) -> Result<HashSet<String>> {
        let mut named = HashSet::new();
        for path in self.objects.list(BACKUPS, None, |it| Some(it.name))? {
            let Some(name) = BackupName::parse(&path) else {
                // A later format may name its manifests in another way.
                if path.ends_with(".json") {
                    return Err(Error::damaged(&path, "this release does not know such a name"));
                }
                continue;
            };
            if !expired.contains(&name) {
                lock.renew()?;
                let hashes = self.manifest(&name)?.files.into_iter().flat_map(|file| file.pieces);
                named.extend(hashes.map(|hash| piece_path(name.recipients, &hash)));
            }
        }
        Ok(named)
    }

    fn delete(&self, mut names: impl Iterator<Item = String>, lock: &mut Lock) -> Result<usize> {
        let mut count = 0;
        loop {
            let batch: Vec<_> = names.by_ref().take(BATCH).collect();
            if batch.is_empty() {
                return Ok(count);
            }
            lock.renew()?;
            self.objects.delete(&batch)?;
            count += batch.len();
        }
    }
}
