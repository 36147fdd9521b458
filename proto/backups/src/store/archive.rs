//! Lists, reads and writes the stored objects of one cluster.
//!
//! These are the *manifests* of backups, the *pieces* of their files, the *segments* of the raft
//! log, and *heartbeats*, which state that there was no write until some time. Manifests, segments
//! and heartbeats belong to a *timeline*, one history of the cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use super::location::Location;
use super::objects::{DOCUMENT_BYTES_MAX, Objects};
use crate::clock::Clocks;
use crate::error::Result;
use crate::format::documents::{Damage, Manifest, Proof};
use crate::format::keys::Recipients;
use crate::format::names::{
    BACKUPS, BackupName, DAMAGE, FILES, HEARTBEATS, Heartbeat, Id, LOCKS, LOG, PROOF, PieceKey,
    SegmentName,
};
use crate::format::segment::Segment;
use crate::rules::catalog::Catalog;
use crate::rules::links::{Link, Sorter};

/// Called regularly during a long operation, to renew the caller's lock. An error stops the
/// operation.
pub(super) type Renew<'a> = &'a mut dyn FnMut() -> Result<()>;

/// The directory `<prefix>/<cluster id>/`. No method accesses an object outside it.
#[derive(Clone)]
pub struct Archive {
    pub(super) objects: Objects,
    pub(super) cluster_id: u64,
    /// The only timeline that is restored, if the location names one.
    pub(super) timeline: Option<Id>,
}

/// The end of the newest timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newest {
    /// The URL that selects this timeline as the source of a restore.
    pub source: String,
    pub index: u64,
    pub revision: i64,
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

    /// The location of the directory, including the cluster id.
    pub fn location(&self) -> &Location {
        self.objects.location()
    }

    /// Whether the location names a timeline, so that newer ones may be left out.
    pub fn is_one_timeline(&self) -> bool {
        self.timeline.is_some()
    }

    /// Whether listings include the objects of `timeline`.
    fn includes_timeline(&self, timeline: Id) -> bool {
        self.timeline.is_none_or(|only| only == timeline)
    }

    pub fn clocks(&self) -> &Arc<Clocks> {
        self.objects.clocks()
    }

    /// Samples the clock of a local directory's file system. For a bucket this does nothing,
    /// because every response contains the time.
    pub fn read_clock(&self) {
        self.objects.read_clock();
    }

    /// The size that a piece or a segment should not exceed.
    pub fn body_bytes_max(&self) -> u64 {
        self.objects.body_bytes_max()
    }

    /// Lists the backups, sorted by timeline and index. The last one is the newest.
    pub fn backups(&self) -> Result<Vec<BackupName>> {
        let mut backups = self.objects.list(BACKUPS, None, |it| BackupName::parse(&it.name))?;
        backups.retain(|it| self.includes_timeline(it.timeline));
        backups.sort_unstable();
        Ok(backups)
    }

    /// Whether the cluster's newest backup is encrypted, even if the location names an older
    /// timeline.
    pub fn ends_encrypted(&self) -> Result<bool> {
        let backups = self.objects.list(BACKUPS, None, |it| BackupName::parse(&it.name))?;
        Ok(backups.iter().max().is_some_and(|it| it.recipients != Id::NO_RECIPIENTS))
    }

    /// Lists all backups and the whole log.
    pub fn catalog(&self) -> Result<Catalog> {
        self.catalog_with(&mut || Ok(()))
    }

    /// Like [`Self::catalog`], but calls `renew` for each segment and heartbeat. Listing a long log
    /// takes longer than a lock is valid.
    pub(super) fn catalog_with(&self, renew: Renew<'_>) -> Result<Catalog> {
        let mut heartbeats = Vec::new();
        self.objects.visit(HEARTBEATS, None, |object| {
            if let Some(heartbeat) = Heartbeat::parse(&object.name)
                && self.includes_timeline(heartbeat.timeline)
            {
                heartbeats.push(heartbeat);
            }
            renew()
        })?;

        let mut segments = Sorter::default();
        self.objects.visit(LOG, None, |object| {
            if let Some(name) = SegmentName::parse(&object.name)
                && self.includes_timeline(name.timeline)
            {
                segments.add(link_of(name, object.modified_ms));
            }
            renew()
        })?;

        // The backups are listed after the log. Retention deletes a backup before its log, so a
        // backup that is still listed had not lost its log when the log was listed.
        let backups = self.backups()?;
        Ok(Catalog::new(backups, segments.finish()).with_heartbeats(heartbeats))
    }

    /// Whether the newest timeline has got a backup, a segment or a heartbeat since `known` was
    /// listed. Unlike [`Self::catalog`], this lists only the end of the log.
    pub(super) fn has_grown(&self, known: &Catalog) -> Result<bool> {
        let Some(newest) = self.backups()?.pop() else { return Ok(true) };
        if known.backups().last() != Some(&newest) {
            return Ok(true);
        }
        let timeline = newest.timeline;
        let segment = known.segments().rfind(|it| it.timeline == timeline);
        let heartbeat = known.heartbeats().iter().rfind(|it| it.timeline == timeline).copied();
        Ok(self.last_segment(timeline, segment)? != segment
            || self.last_heartbeat(timeline, heartbeat)? != heartbeat)
    }

    /// Returns the end of the newest timeline, or `None` before the first backup.
    pub fn newest(&self) -> Result<Option<Newest>> {
        let Some(backup) = self.backups()?.pop() else { return Ok(None) };
        let segment = self.last_segment(backup.timeline, None)?.unwrap_or_default();
        Ok(Some(Newest {
            source: format!("{}/{}", self.location(), backup.timeline),
            index: backup.index.max(segment.last),
            revision: backup.revision.max(segment.revision),
        }))
    }

    /// The highest revision of a backup, or at the end of a timeline's log.
    pub(super) fn highest_revision(&self) -> Result<i64> {
        let mut highest = self.backups()?.iter().map(|backup| backup.revision).max();
        let directory_names = self.objects.below(LOG).directories()?;
        for timeline in directory_names.into_iter().flat_map(Id::try_from) {
            // The last segment alone is not enough. Its revision may be unknown, or the log may
            // have been continued twice from one entry, and the other segment may be further on.
            let segments = self.segments_of_last_directory(timeline)?;
            highest = highest.max(segments.iter().map(|segment| segment.revision).max());
        }
        Ok(highest.unwrap_or_default())
    }

    /// Lists the stored pieces. Returns a function that counts how many of a manifest's pieces are
    /// not among them.
    pub fn missing_pieces(&self) -> Result<impl Fn(&Manifest) -> usize + use<>> {
        let listed = self.objects.list(FILES, None, |it| Some(PieceKey::of(&it.name)))?;
        let stored = BTreeSet::from_iter(listed);
        Ok(move |manifest: &Manifest| {
            let hashes = manifest.files.iter().flat_map(|file| &file.pieces);
            hashes
                .filter(|it| !stored.contains(&PieceKey::new(manifest.name.recipients, it)))
                .count()
        })
    }

    /// Returns the last heartbeat of a timeline. If `known` is given, only later names are listed.
    pub fn last_heartbeat(
        &self,
        timeline: Id,
        known: Option<Heartbeat>,
    ) -> Result<Option<Heartbeat>> {
        let known = known.filter(|known| known.timeline == timeline);
        let directory = format!("{HEARTBEATS}/{timeline}");
        let after = known.map(|it| it.path());
        let mut last = known;
        self.objects.visit(&directory, after.as_deref(), |object| {
            last = last.max(Heartbeat::parse(&object.name));
            Ok(())
        })?;
        Ok(last)
    }

    /// Stores `new`, and then tries to delete `old`. A failed delete is ignored, because some
    /// buckets allow none.
    pub fn put_heartbeat(&self, new: &Heartbeat, old: Option<Heartbeat>) -> Result<()> {
        self.objects.put_immutable(&new.path(), Vec::new()).wait()?;
        if let Some(old) = old
            && old != *new
        {
            drop(self.objects.delete(&[old.path()]));
        }
        Ok(())
    }

    /// Returns the segment of a timeline whose path sorts last. If `known` is given, the search
    /// starts there.
    pub fn last_segment(
        &self,
        timeline: Id,
        known: Option<SegmentName>,
    ) -> Result<Option<SegmentName>> {
        let search = || {
            Ok(self.segments_of_last_directory(timeline)?.into_iter().max_by_key(SegmentName::path))
        };
        let Some(known) = known.filter(|known| known.timeline == timeline) else {
            return search();
        };
        let is_bucket = self.location().directory().is_none();
        if is_bucket {
            return self.last_segment_in(&format!("{LOG}/{timeline}"), Some(&known.path()));
        }

        // A file system cannot start a listing at a name, and would walk all directories. Only the
        // directory of `known` and the following ones are listed instead.
        let mut found = None;
        for directory in known.directories() {
            let Some(last) = self.last_segment_in(&directory, None)? else { break };
            found = Some(last);
        }
        if found.is_some() { Ok(found) } else { search() }
    }

    /// Lists the segments in the last non-empty directory of a timeline's log. Listing all of a
    /// long log would take minutes.
    fn segments_of_last_directory(&self, timeline: Id) -> Result<Vec<SegmentName>> {
        let log = format!("{LOG}/{timeline}");
        self.objects.check_root()?;
        let mut names = self.objects.below(&log).directories()?;
        names.retain(|name| name.parse::<u32>().is_ok());
        names.sort_unstable();
        for directory in names.iter().rev().map(|name| format!("{log}/{name}")) {
            let segments =
                self.objects.list(&directory, None, |object| SegmentName::parse(&object.name))?;
            if !segments.is_empty() {
                return Ok(segments);
            }
        }
        Ok(Vec::new())
    }

    /// Returns the segment whose path sorts last, among those below `directory` and `after` itself.
    fn last_segment_in(&self, directory: &str, after: Option<&str>) -> Result<Option<SegmentName>> {
        let mut last = after.unwrap_or_default().to_owned();
        self.objects.visit(directory, after, |object| {
            if object.name > last && SegmentName::parse(&object.name).is_some() {
                last = object.name;
            }
            Ok(())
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
        let name = segment.name(self.clocks().store_ms())?;
        let parts = segment.encode(&self.hashed_path(&name), recipients)?;
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.objects.put_immutable(&name.path(), parts).wait()?;
        Ok((name, bytes))
    }

    /// The segment's path with the cluster id. It is included in the segment's hash.
    pub(super) fn hashed_path(&self, name: &SegmentName) -> String {
        format!("{:x}/{}", self.cluster_id, name.path())
    }

    /// Reads the record of the last successful verification.
    pub fn proof(&self) -> Result<Option<Proof>> {
        self.objects.read_replaceable(PROOF)
    }

    pub fn put_proof(&self, proof: &Proof) -> Result<()> {
        self.objects.replace(PROOF, Some(proof))
    }

    /// Reads the record of a verification that has found damage.
    pub fn damage(&self) -> Result<Option<Damage>> {
        self.objects.read_replaceable(DAMAGE)
    }

    pub fn put_damage(&self, damage: &Damage) -> Result<()> {
        self.objects.replace(DAMAGE, Some(damage))
    }

    pub fn clear_damage(&self) -> Result<()> {
        match self.damage() {
            Ok(Some(_)) => self.objects.replace(DAMAGE, None::<&Damage>),
            // A record that cannot be read has no effect.
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// The local directories to which an upload writes, each after its parent.
    pub fn upload_directories(&self, recipients: &Recipients) -> Vec<PathBuf> {
        let Some(top) = self.location().directory() else { return Vec::new() };
        let below =
            [LOCKS, BACKUPS, FILES, &format!("{FILES}/{}", recipients.id())].map(|it| top.join(it));
        [top].into_iter().chain(below).collect()
    }

    /// Creates the local directory that contains the backups. A process that has already seen it
    /// must not call this: if the directory has vanished, its file system is no longer mounted.
    pub fn create_root(&self) -> Result<()> {
        self.objects.create_root()
    }
}

/// Returns the catalog's entry for a segment whose object was written at `modified_ms`. That time
/// is recorded only if the times in the segment's name are uncertain.
fn link_of(segment: SegmentName, modified_ms: i64) -> Link {
    let has_uncertain_times = segment.first_ms == 0;
    let link = Link::of_whole_segment(segment);
    if has_uncertain_times { Link { written_ms: modified_ms, ..link } } else { link }
}
