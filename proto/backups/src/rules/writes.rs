//! Reads the writes of a stretch (a backup and the log segments, or links, that follow it) with
//! their times and revisions, for the search in `cut.rs`.

use super::labels::Label;
use super::links::Link;
use super::stretch::Stretch;
use crate::clock::Reading;
use crate::error::Result;
use crate::format::documents::Manifest;
use crate::format::names::BackupName;
use crate::format::segment::{Entry, Position};

/// Reads the objects of a catalog.
pub(crate) trait Contents {
    fn manifest(&self, name: &BackupName) -> Result<Manifest>;
    /// All entries of the link's segment.
    fn entries(&self, link: &Link) -> Result<Vec<Entry>>;
    /// The current time, by this host's or the object store's clock, whichever is later.
    fn now_ms(&self) -> i64;
}

/// A write, or the backup at the start of the stretch.
#[derive(Clone, Copy)]
pub(super) struct Write {
    pub position: Position,
    /// The write's revision or, if that is not known, the last known one. A member knows revisions
    /// only from the time at which it began to keep the log for backups.
    pub revision: i64,
    pub is_revision_known: bool,
    /// The time by the leader's clock, with the skew of the object store's clock.
    pub time: Option<Reading>,
    /// The write was certainly made by this time.
    pub latest_ms: i64,
}

impl Write {
    pub(super) fn is_after(&self, target_ms: i64) -> bool {
        self.time.is_some_and(|time| time.earliest_ms() > target_ms)
    }

    pub(super) fn label(&self) -> Label {
        let Self { position: Position { index, .. }, revision, time, latest_ms, .. } = *self;
        Label { index, revision, earliest_ms: time.map_or(0, Reading::earliest_ms), latest_ms }
    }

    pub(super) fn as_next(&self) -> NextWrite {
        let Label { index, earliest_ms, .. } = self.label();
        NextWrite { index, earliest_ms }
    }
}

/// The first write after a cut, which proves that the target time has passed. If the stretch has no
/// such write but is known to be complete up to the target, `index` is
/// [`AFTER_STRETCH`](super::labels::AFTER_STRETCH).
#[derive(Clone, Copy)]
pub(super) struct NextWrite {
    pub index: u64,
    pub earliest_ms: i64,
}

pub(super) struct WriteReader<'a> {
    pub stretch: &'a Stretch<'a>,
    pub contents: &'a dyn Contents,
}

impl WriteReader<'_> {
    /// Reads what directly precedes link `link_at`: the previous link, or the first backup.
    pub(super) fn writes_preceding(&self, link_at: usize) -> Result<Vec<Write>> {
        match link_at.checked_sub(1) {
            Some(previous) => self.writes_of(previous),
            None => Ok(vec![self.first_backup_as_write()?]),
        }
    }

    /// Represents the first backup of the stretch as a write.
    fn first_backup_as_write(&self) -> Result<Write> {
        let manifest = self.contents.manifest(&self.stretch.first)?;
        // A manifest's time is by the object store's clock, and a write's by the member's. So the
        // two clocks are swapped.
        let time = Reading { unix_ms: manifest.time().other_ms(), skew_ms: -manifest.skew_ms };
        Ok(Write {
            position: manifest.last_with_data.unwrap_or(manifest.position()),
            revision: manifest.name.revision,
            is_revision_known: true,
            time: Some(time),
            latest_ms: time.latest_ms(),
        })
    }

    /// The first entry that is taken from link `link_at`.
    pub(super) fn first_index(&self, link_at: usize) -> u64 {
        let previous = link_at.checked_sub(1).and_then(|it| self.stretch.links.get(it));
        previous.map_or(self.stretch.first.index, |it| it.last) + 1
    }

    /// Reads the writes that the stretch uses from link `link_at`.
    pub(super) fn writes_of(&self, link_at: usize) -> Result<Vec<Write>> {
        let Some(link) = self.stretch.links.get(link_at) else { return Ok(Vec::new()) };
        let indexes = self.first_index(link_at)..=link.last;
        let entries = self.contents.entries(&link)?;
        // If the clocks agreed, a write without a time was made before the segment's `until_ms`.
        let is_exact = entries.iter().filter_map(Entry::time).all(|it| it.skew_ms == 0);
        let until_ms = link.segment.until_ms;
        let undated_latest_ms = if until_ms > 0 && is_exact { until_ms } else { i64::MAX };

        // A segment's name states the revision at its last entry, so it counts only if the stretch
        // uses the segment up to that entry.
        let earlier = self.stretch.links.iter().take(link_at).filter(Link::is_whole);
        let mut known_revision =
            earlier.map(|it| it.segment.revision).fold(self.stretch.first.revision, i64::max);
        let mut writes = Vec::new();
        for entry in entries.iter().filter(|it| indexes.contains(&it.index) && it.is_write()) {
            let time = entry.time();
            known_revision = known_revision.max(entry.revision);
            writes.push(Write {
                position: entry.position(),
                revision: known_revision,
                // An entry states the revision 0 if its revision is unknown.
                is_revision_known: entry.revision != 0,
                time,
                latest_ms: time.map_or(undated_latest_ms, Reading::latest_ms),
            });
        }
        Ok(writes)
    }
}
