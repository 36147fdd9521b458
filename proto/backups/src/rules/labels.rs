//! The times along a stretch, and where they contradict the order of the log.
//!
//! A member and its object store may share a clock, so that no comparison shows it to be wrong. It
//! shows only when it is set back, and then either side of that step may be the wrong one.

use std::collections::BTreeSet;

use super::catalog::{Catalog, Stretch};
use super::links::{Link, Links};
use crate::clock::STEP_BACK_MS;
use crate::format::names::{BackupName, Heartbeat};

/// A backup is dated when its checkpoint is complete, and writes go on meanwhile.
const CHECKPOINT_MS: i64 = 60_000;

/// A backup is compared with this many labels before it. An earlier step shows in those.
const RECENT: usize = 8;

/// Stands for the next write after a stretch.
pub(super) const END: u64 = u64::MAX;

/// A time after the entry `index`, and before the next write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Label {
    pub index: u64,
    pub revision: i64,
    pub earliest_ms: i64,
    pub latest_ms: i64,
}

/// By index. At one index, the label of a segment comes before those of heartbeats.
pub(super) struct Labels {
    stored: Vec<Label>,
    /// The backups in and after the stretch whose time may go back.
    backups: Vec<Label>,
    /// The present, which follows all that is stored.
    now: Label,
}

impl Labels {
    /// `start_ms` is the earliest time of the first backup. `latest_ms` reads the latest time of a
    /// backup, and is called only if its name goes back.
    pub(super) fn of(
        catalog: &Catalog,
        stretch: &Stretch<'_>,
        start_ms: i64,
        now_ms: i64,
        latest_ms: &dyn Fn(&BackupName) -> i64,
    ) -> Self {
        let Stretch { first, ref links, .. } = *stretch;
        let index = first.index;
        let revision = first.revision;
        let earliest_ms = if start_ms > now_ms { start_ms } else { start_ms - CHECKPOINT_MS };
        let start = Label { index, revision, earliest_ms, latest_ms: i64::MAX };

        let label = |Link { segment, written_ms, .. }, earliest_ms: i64| Label {
            index: segment.last,
            revision: segment.revision,
            earliest_ms,
            latest_ms: earliest_ms.max(written_ms),
        };
        let is_whole = |link: &Link| link.segment.last == link.last;
        let of_heartbeat = |heartbeat: &Heartbeat| {
            let until_ms = heartbeat.until_ms;
            if heartbeat.index == first.index {
                // A quiet store had heartbeats before its backup.
                let label = Label { earliest_ms: until_ms, latest_ms: until_ms, ..start };
                return (until_ms >= start_ms || start_ms > now_ms).then_some(label);
            }
            let link = links.get(links.partition_point(|link| link.last < heartbeat.index))?;
            let follows_link =
                link.last == heartbeat.index && link.segment.checksum == heartbeat.checksum;
            (follows_link && is_whole(&link)).then(|| label(link, until_ms))
        };
        let heartbeats = catalog.heartbeats().iter().filter(|it| it.timeline == first.timeline);
        let segments = links.iter().filter(is_whole).map(|link| label(link, link.segment.until_ms));
        let mut stored = Vec::with_capacity(1 + links.len() + catalog.heartbeats().len());
        stored.extend([start].into_iter().chain(segments));
        stored.extend(heartbeats.filter_map(of_heartbeat));
        stored.sort_by_key(|it| it.index);

        let of_backup = |backup: BackupName| {
            let index = if stretch.backups.contains(&backup) { backup.index } else { END };
            Label {
                index,
                revision: backup.revision,
                earliest_ms: 0,
                latest_ms: latest_ms(&backup),
            }
        };
        let backups = going_back(catalog, stretch, &stored).into_iter().map(of_backup).collect();
        let revision = stretch.span().last_revision;
        let now = Label { index: END, revision, earliest_ms: 0, latest_ms: now_ms };

        // A member does not know the revisions from before it kept the log.
        let mut known = 0;
        for label in &mut stored {
            label.revision = label.revision.max(known);
            known = label.revision;
        }
        Self { stored, backups, now }
    }

    /// The first label that follows a write and is before `unix_ms`, the time of that write. The
    /// write is at `index` or later, and follows `revision`. Returns the label's revision.
    pub(super) fn earlier_after(&self, index: u64, revision: i64, unix_ms: i64) -> Option<i64> {
        // With the same revision, a backup may be of the empty entries before the write.
        let backups = self.backups.iter().filter(|it| it.revision > revision);
        let mut later = self.stored.iter().chain(backups).chain([&self.now]);
        let is_earlier =
            |it: &&Label| it.index >= index && unix_ms.saturating_sub(it.latest_ms) > STEP_BACK_MS;
        later.find(is_earlier).map(|it| it.revision.min(self.now.revision))
    }

    /// The highest label before entry `index`.
    pub(super) fn highest_before(&self, index: u64) -> Option<Label> {
        self.stored.iter().filter(|it| it.index < index).max_by_key(|it| it.earliest_ms).copied()
    }

    /// The times that the labels from entry `index` on state.
    pub(super) fn times_from(&self, index: u64) -> impl Iterator<Item = i64> {
        self.stored.iter().filter(move |it| it.index >= index).map(|it| it.earliest_ms)
    }

    /// The last label that is not after `unix_ms`, although a write before it is.
    pub(super) fn returned_to(&self, unix_ms: i64) -> Option<Label> {
        let mut highest_ms = 0;
        let mut found = None;
        for same in self.stored.chunk_by(|a, b| a.index == b.index) {
            highest_ms = same.first().map_or(0, |it| it.earliest_ms).max(highest_ms);
            let has_returned = |label: &&Label| {
                label.latest_ms <= unix_ms
                    && unix_ms < highest_ms
                    && highest_ms - label.latest_ms > STEP_BACK_MS
            };
            if let Some(label) = same.iter().find(has_returned) {
                found = Some(*label);
            }
        }
        found
    }
}

/// The backups in and after the stretch whose names have an earlier time than a label before them.
fn going_back(catalog: &Catalog, stretch: &Stretch<'_>, labels: &[Label]) -> Vec<BackupName> {
    let first = stretch.first;
    let follows = |backup: &&BackupName| {
        **backup > first
            && (backup.timeline == first.timeline || backup.index >= stretch.last_index())
    };
    let goes_back = |backup: &&BackupName| {
        let (before, _) = labels.split_at(labels.partition_point(|it| it.index <= backup.index));
        before.iter().rev().take(RECENT).any(|it| it.earliest_ms - backup.unix_ms > STEP_BACK_MS)
    };
    catalog.backups().iter().filter(follows).filter(goes_back).copied().collect()
}

/// The heartbeats of a timeline that contradict one of its segments. Such a heartbeat may be the
/// only sign that a clock went back.
pub(super) fn contradictions(segments: &Links, heartbeats: &[Heartbeat]) -> BTreeSet<Heartbeat> {
    let is_back = |from_ms: i64, to_ms: i64| from_ms.saturating_sub(to_ms) > STEP_BACK_MS;
    let mut earlier = segments.iter().peekable();
    let mut highest_ms = 0;
    let too_early = heartbeats.iter().filter(|heartbeat| {
        while let Some(link) = earlier.next_if(|link| link.last <= heartbeat.index) {
            highest_ms = link.segment.until_ms.max(highest_ms);
        }
        is_back(highest_ms, heartbeat.until_ms)
    });

    let mut later = segments.iter().rev().peekable();
    let mut lowest_ms = i64::MAX;
    let too_late = heartbeats.iter().rev().filter(|heartbeat| {
        while let Some(link) = later.next_if(|link| link.last > heartbeat.index) {
            lowest_ms = link.latest_ms().min(lowest_ms);
        }
        is_back(heartbeat.until_ms, lowest_ms)
    });
    too_early.chain(too_late).copied().collect()
}
