//! The times along a stretch, and where they contradict the order of the log.
//!
//! A member and its object store may share a clock, so that no comparison shows it to be wrong. It
//! shows only when it is set back, and then either side of that step may be the wrong one.

use super::catalog::{Catalog, Link, Stretch};
use crate::clock::STEP_BACK_MS;
use crate::format::names::{BackupName, Heartbeat, SegmentName};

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
        let (index, revision) = (first.index, first.revision);
        let earliest_ms = if start_ms > now_ms { start_ms } else { start_ms - CHECKPOINT_MS };
        let start = Label { index, revision, earliest_ms, latest_ms: i64::MAX };
        let label = |segment: &SegmentName, earliest_ms: i64| Label {
            index: segment.last,
            revision: segment.revision,
            earliest_ms,
            latest_ms: earliest_ms.max(catalog.written_ms(segment)),
        };
        let whole = |link: &Link| Some(link.segment).filter(|it| it.last == link.last);
        let of_heartbeat = |it: &Heartbeat| {
            if it.index == first.index {
                // A quiet store had heartbeats before its backup.
                let label = Label { earliest_ms: it.until_ms, latest_ms: it.until_ms, ..start };
                return (it.until_ms >= start_ms || start_ms > now_ms).then_some(label);
            }
            let at = links.binary_search_by_key(&it.index, |link| link.last).ok()?;
            let segment = whole(links.get(at)?).filter(|own| own.checksum == it.checksum)?;
            Some(label(&segment, it.until_ms))
        };
        let heartbeats = catalog.heartbeats().iter().filter(|it| it.timeline == first.timeline);
        let segments = links.iter().filter_map(whole).map(|it| label(&it, it.until_ms));
        let mut stored: Vec<_> = [start].into_iter().chain(segments).collect();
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
        stored.iter_mut().fold(0, |known, it| {
            it.revision = it.revision.max(known);
            it.revision
        });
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
        let (mut highest_ms, mut found) = (0, None);
        for same in self.stored.chunk_by(|a, b| a.index == b.index) {
            highest_ms = same.first().map_or(0, |it| it.earliest_ms).max(highest_ms);
            let has_returned = |it: &&Label| {
                it.latest_ms <= unix_ms
                    && unix_ms < highest_ms
                    && highest_ms - it.latest_ms > STEP_BACK_MS
            };
            found = same.iter().find(has_returned).copied().or(found);
        }
        found
    }
}

/// The backups in and after the stretch whose names have an earlier time than a label before them.
fn going_back(catalog: &Catalog, stretch: &Stretch<'_>, labels: &[Label]) -> Vec<BackupName> {
    let first = stretch.first;
    let follows = |it: &&BackupName| {
        **it > first && (it.timeline == first.timeline || it.index >= stretch.last_index())
    };
    let goes_back = |backup: &&BackupName| {
        let before = labels.iter().rev().skip_while(|it| it.index > backup.index);
        before.take(RECENT).any(|it| it.earliest_ms - backup.unix_ms > STEP_BACK_MS)
    };
    catalog.backups().iter().filter(follows).filter(goes_back).copied().collect()
}

/// Returns a function that tells whether a heartbeat and a segment of its timeline contradict each
/// other. Such a heartbeat may be the only sign that a clock went back.
pub(super) fn contradicts<'a>(
    catalog: &Catalog,
    segments: &'a [SegmentName],
) -> impl Fn(&Heartbeat) -> bool + use<'a> {
    let running = |pick: fn(i64, i64) -> i64| {
        move |known: &mut i64, unix_ms| {
            *known = pick(*known, unix_ms);
            Some(*known)
        }
    };
    let highest: Vec<_> =
        segments.iter().map(|it| it.until_ms).scan(0, running(i64::max)).collect();
    let latest = segments.iter().rev().map(|it| catalog.latest_ms(it));
    let lowest: Vec<_> = latest.scan(i64::MAX, running(i64::min)).collect();
    move |heartbeat| {
        let before = segments.partition_point(|it| it.last <= heartbeat.index);
        let last_of = |all: &[i64], count: usize| all.get(count.checked_sub(1)?).copied();
        let is_back = |from_ms: i64, to_ms: i64| from_ms.saturating_sub(to_ms) > STEP_BACK_MS;
        last_of(&highest, before).is_some_and(|it| is_back(it, heartbeat.until_ms))
            || last_of(&lowest, segments.len() - before)
                .is_some_and(|it| is_back(heartbeat.until_ms, it))
    }
}
