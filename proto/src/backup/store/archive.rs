//! The objects of one cluster id.

use std::fmt;

use super::location::Location;
use super::objects::{DOCUMENT_BYTES_MAX, Objects};
use crate::backup::error::Result;
use crate::backup::format::documents::{Damage, Manifest, Proof};
use crate::backup::format::keys::Recipients;
use crate::backup::format::names::{BACKUPS, BackupName, DAMAGE, Id, LOG, PROOF, SegmentName};
use crate::backup::format::segment::Segment;
use crate::backup::rules::catalog::Catalog;

/// `<prefix>/<cluster id>/`. Nothing that it does reaches outside that directory.
#[derive(Clone)]
pub struct Archive {
    pub(super) objects: Objects,
    pub(super) cluster_id: u64,
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Archive({})", self.location())
    }
}

impl Archive {
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// With the cluster id.
    pub fn location(&self) -> &Location {
        self.objects.location()
    }

    /// By timeline and index: the last one is the newest.
    pub fn backups(&self) -> Result<Vec<BackupName>> {
        let mut backups = self.objects.list(BACKUPS, None, |it| BackupName::parse(&it.name))?;
        backups.sort_unstable();
        Ok(backups)
    }

    /// Lists all backups and the whole log.
    pub fn catalog(&self) -> Result<Catalog> {
        let backups = self.backups()?;
        let segments = self.objects.list(LOG, None, |it| SegmentName::parse(&it.name))?;
        Ok(Catalog::new(backups, segments))
    }

    /// The segment of a timeline whose path sorts last. With `known`, the listing is short.
    pub fn last_segment(
        &self,
        timeline: Id,
        known: Option<SegmentName>,
    ) -> Result<Option<SegmentName>> {
        let whole = format!("{LOG}/{timeline}");
        let Some(known) = known.filter(|known| known.timeline == timeline) else {
            return self.last_in(&whole, None);
        };
        if self.location().directory().is_none() {
            return self.last_in(&whole, Some(&known.path()));
        }
        // A file system would walk all directories to find the later names.
        let found = known.directories().map(|directory| self.last_in(&directory, None));
        let found = found.map_while(Result::transpose).try_fold(None, |_, last| last.map(Some))?;
        if found.is_some() { Ok(found) } else { self.last_in(&whole, None) }
    }

    fn last_in(&self, directory: &str, after: Option<&str>) -> Result<Option<SegmentName>> {
        let mut last = after.unwrap_or_default().to_owned();
        self.objects.list(directory, after, |it| {
            if it.name > last && SegmentName::parse(&it.name).is_some() {
                last = it.name;
            }
            None::<()>
        })?;
        Ok(SegmentName::parse(&last))
    }

    pub fn manifest(&self, name: &BackupName) -> Result<Manifest> {
        let bytes = self.objects.get(&name.path(), DOCUMENT_BYTES_MAX).wait()?;
        Manifest::decode(self.cluster_id, name, &bytes)
    }

    /// Returns the segment's name and its stored size.
    pub fn put_segment(
        &self,
        segment: Segment,
        recipients: &Recipients,
    ) -> Result<(SegmentName, u64)> {
        let name = segment.name()?;
        let parts = segment.encode(&self.hashed_path(&name), recipients)?;
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.objects.put(&name.path(), parts).wait()?;
        Ok((name, bytes))
    }

    /// The name that the hash of a segment covers.
    pub(super) fn hashed_path(&self, name: &SegmentName) -> String {
        format!("{:x}/{}", self.cluster_id, name.path())
    }

    pub fn proof(&self) -> Result<Option<Proof>> {
        self.objects.document(PROOF)
    }

    pub fn put_proof(&self, proof: &Proof) -> Result<()> {
        self.objects.put_document(PROOF, proof).map(drop)
    }

    pub fn damage(&self) -> Result<Option<Damage>> {
        self.objects.document(DAMAGE)
    }

    pub fn put_damage(&self, damage: &Damage) -> Result<()> {
        self.objects.put_document(DAMAGE, damage).map(drop)
    }

    /// Needs the permission to delete only if damage is recorded.
    pub fn clear_damage(&self) -> Result<()> {
        match self.damage() {
            Ok(Some(_)) => self.objects.delete(&[DAMAGE.to_owned()]),
            // A record that cannot be read has no effect.
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Creates the repository's local directory. Only for a process that has never seen it: one
    /// that has vanished is a share that is no longer mounted.
    pub fn create_root(&self) -> Result<()> {
        self.objects.create_root()
    }
}
