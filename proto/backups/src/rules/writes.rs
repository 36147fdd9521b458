//! Reads the writes of a stretch with their times and revisions, for the search in `cut.rs`.
//!
//! A *stretch* is a backup and the log that follows it without a gap. The log is stored in objects
//! called *segments*. A *link* is the part of one segment that the stretch uses, which is less than
//! the whole segment if it overlaps the backup or another segment.

use super::labels::Label;
use super::links::Link;
use super::stretch::Stretch;
use crate::clock::Reading;
use crate::error::Result;
use crate::format::documents::Manifest;
use crate::format::names::BackupName;
use crate::format::segment::{Entry, Position};

/// The revision that an entry states if the member did not know it.
const UNKNOWN_REVISION: i64 = 0;
/// The bounds of a time about which nothing is known. They exclude no time.
const NO_LOWER_BOUND_MS: i64 = 0;
const NO_UPPER_BOUND_MS: i64 = i64::MAX;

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
    /// The time by the leader's clock, with the skew of the object store's clock. It is `None` for
    /// an *undated* write, for which the leader recorded no time.
    pub time: Option<Reading>,
    /// The write was certainly made by this time. It may be [`NO_UPPER_BOUND_MS`] if the write is
    /// undated.
    pub latest_ms: i64,
}

impl Write {
    pub(super) fn is_after(&self, target_ms: i64) -> bool {
        self.time.is_some_and(|time| time.earliest_ms() > target_ms)
    }

    pub(super) fn label(&self) -> Label {
        let Self { position: Position { index, .. }, revision, time, latest_ms, .. } = *self;
        let earliest_ms = time.map_or(NO_LOWER_BOUND_MS, Reading::earliest_ms);
        Label { index, revision, earliest_ms, latest_ms }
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
        let time = time_by_members_clock(&manifest);
        // The backup may end with an empty entry. Such an entry is not a write, and its position
        // does not identify a history, because two histories may contain the same empty entry.
        let position = manifest.last_with_data.unwrap_or(manifest.position());
        Ok(Write {
            position,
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
        let undated_latest_ms = latest_ms_of_undated_writes(&link, &entries);

        let mut known_revision = self.last_known_revision_before(link_at);
        let mut writes = Vec::new();
        for entry in entries.iter().filter(|it| indexes.contains(&it.index) && it.is_write()) {
            let time = entry.time();
            known_revision = known_revision.max(entry.revision);
            writes.push(Write {
                position: entry.position(),
                revision: known_revision,
                is_revision_known: entry.revision != UNKNOWN_REVISION,
                time,
                latest_ms: time.map_or(undated_latest_ms, Reading::latest_ms),
            });
        }
        Ok(writes)
    }

    /// Returns the highest revision that is stated in the name of the first backup, or of a segment
    /// before link `link_at`.
    fn last_known_revision_before(&self, link_at: usize) -> i64 {
        // A segment's name states the revision at its last entry, so it counts only if the stretch
        // uses the segment up to that entry.
        let earlier = self.stretch.links.iter().take(link_at).filter(Link::is_whole);
        earlier.map(|it| it.segment.revision).fold(self.stretch.first.revision, i64::max)
    }
}

/// Returns the time of a backup in the form of a write's time: by the member's clock, with the skew
/// of the object store's clock.
///
/// A manifest states the reverse. If the member's clock was 5 seconds ahead, the manifest has the
/// object store's time T and a skew of +5 seconds. The result is then T + 5 with a skew of -5.
fn time_by_members_clock(manifest: &Manifest) -> Reading {
    let by_object_store = manifest.time();
    Reading { unix_ms: by_object_store.other_ms(), skew_ms: -by_object_store.skew_ms }
}

/// Returns the time by which the undated writes among `entries`, the entries of the link's segment,
/// were certainly made. That is the segment's `until_ms`, unless it is missing or a dated entry
/// shows that a clock was wrong.
fn latest_ms_of_undated_writes(link: &Link, entries: &[Entry]) -> i64 {
    let have_clocks_agreed = entries.iter().filter_map(Entry::time).all(|it| it.skew_ms == 0);
    let until_ms = link.segment.until_ms;
    // A segment's name contains 0 in place of a time that is unknown.
    let is_until_known = until_ms > 0;
    if is_until_known && have_clocks_agreed { until_ms } else { NO_UPPER_BOUND_MS }
}
