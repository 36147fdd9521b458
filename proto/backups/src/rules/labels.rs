//! Detects that a clock was set back, from stored times that contradict the order of the log.
//!
//! A *label* is the time that a backup, a segment or a heartbeat states for a position in the log.
//! Labels are collected for one *stretch*: a backup and the log that follows it without a gap.
//!
//! A member and its object store may share a clock, so comparing the two does not always reveal a
//! wrong time. The error then becomes visible only when the clock is set back. The times on either
//! side of that step may be the wrong ones.

use std::collections::BTreeSet;

use super::catalog::{Catalog, Stretch};
use super::links::{Link, Links};
use crate::clock::STEP_BACK_MS;
use crate::format::names::{BackupName, Heartbeat};

/// A backup is dated when its checkpoint is complete, so writes that it lacks may have earlier
/// times. Its label is moved back by this much, so that those writes do not look like a step.
const CHECKPOINT_MS: i64 = 60_000;

/// A backup's time is compared with only this many preceding labels. An earlier step is already
/// visible in the labels themselves.
const RECENT: usize = 8;

/// The index of a label or a write that comes after the end of the stretch.
pub(super) const END: u64 = u64::MAX;

/// A time after the entry `index` and before the next write, given as a lower and an upper bound.
#[derive(Clone, Copy, Debug)]
pub(super) struct Label {
    pub index: u64,
    pub revision: i64,
    pub earliest_ms: i64,
    pub latest_ms: i64,
}

/// The labels of one stretch.
pub(super) struct Labels {
    /// The labels of the first backup, the segments and the heartbeats, sorted by index. At the
    /// same index, a segment comes before heartbeats.
    stored: Vec<Label>,
    /// The backups in and after the stretch whose names have an earlier time than a label before
    /// them.
    backups: Vec<Label>,
    /// The current time, which should be later than every stored time.
    now: Label,
}

impl Labels {
    /// Collects the labels. `start_ms` is the earliest possible time of the first backup.
    /// `fetch_latest_ms` fetches the latest possible time of a backup, and is called only for
    /// backups whose names suggest a step.
    pub(super) fn of(
        catalog: &Catalog,
        stretch: &Stretch<'_>,
        start_ms: i64,
        now_ms: i64,
        fetch_latest_ms: &dyn Fn(&BackupName) -> i64,
    ) -> Self {
        let mut stored = stored_labels(catalog, stretch, start_ms, now_ms);

        // Backups and the current time are only tested for being too early, so they need no lower
        // bound.
        let mut backups = Vec::new();
        for backup in backups_going_back(catalog, stretch, &stored) {
            let index = if stretch.backups.contains(&backup) { backup.index } else { END };
            let latest_ms = fetch_latest_ms(&backup);
            backups.push(Label { index, revision: backup.revision, earliest_ms: 0, latest_ms });
        }
        let revision = stretch.span().last_revision;
        let now = Label { index: END, revision, earliest_ms: 0, latest_ms: now_ms };

        // A segment may state the revision 0, for unknown. It gets the last known revision.
        let mut known = 0;
        for label in &mut stored {
            label.revision = label.revision.max(known);
            known = label.revision;
        }
        Self { stored, backups, now }
    }

    /// Detects a step after the write at `index`, whose time is `unix_ms`. Returns the revision of
    /// the first label that follows the write but has a clearly earlier time. `revision` is the
    /// store's revision before the write.
    pub(super) fn find_step_back_after(
        &self,
        index: u64,
        revision: i64,
        unix_ms: i64,
    ) -> Option<i64> {
        // A backup that still has `revision` may have been taken before the write.
        let backups = self.backups.iter().filter(|it| it.revision > revision);
        let mut later = self.stored.iter().chain(backups).chain([&self.now]);
        let is_earlier =
            |it: &&Label| it.index >= index && unix_ms.saturating_sub(it.latest_ms) > STEP_BACK_MS;
        later.find(is_earlier).map(|it| it.revision.min(self.now.revision))
    }

    /// Returns the label with the latest time among those before the entry `index`.
    pub(super) fn latest_label_before(&self, index: u64) -> Option<Label> {
        self.stored.iter().filter(|it| it.index < index).max_by_key(|it| it.earliest_ms).copied()
    }

    /// Returns the times of the labels at and after the entry `index`.
    pub(super) fn times_from(&self, index: u64) -> impl Iterator<Item = i64> {
        self.stored.iter().filter(move |it| it.index >= index).map(|it| it.earliest_ms)
    }

    /// Detects that the clock passed `unix_ms`, and was then set back to before it. Returns the
    /// last label that is not after `unix_ms` although a write that precedes the label is.
    pub(super) fn find_return_to(&self, unix_ms: i64) -> Option<Label> {
        let mut highest_ms = 0;
        let mut found = None;
        for same_index in self.stored.chunk_by(|a, b| a.index == b.index) {
            // The first label at an index is that of the segment or the backup. The others are
            // heartbeats, which date no write.
            highest_ms = same_index.first().map_or(0, |it| it.earliest_ms).max(highest_ms);
            let has_returned = |label: &&Label| {
                label.latest_ms <= unix_ms
                    && unix_ms < highest_ms
                    && highest_ms - label.latest_ms > STEP_BACK_MS
            };
            if let Some(label) = same_index.iter().find(has_returned) {
                found = Some(*label);
            }
        }
        found
    }
}

/// Returns the labels of the first backup, the segments and the heartbeats, sorted by index.
fn stored_labels(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    start_ms: i64,
    now_ms: i64,
) -> Vec<Label> {
    let Stretch { first, ref links, .. } = *stretch;
    // A backup that is dated in the future already shows a wrong clock, and gets no allowance.
    let starts_in_future = start_ms > now_ms;
    let earliest_ms = if starts_in_future { start_ms } else { start_ms - CHECKPOINT_MS };
    let start =
        Label { index: first.index, revision: first.revision, earliest_ms, latest_ms: i64::MAX };

    let mut labels = Vec::with_capacity(1 + links.len() + catalog.heartbeats().len());
    labels.push(start);
    for link in links.iter().filter(is_whole) {
        labels.push(label_after(link, link.segment.until_ms));
    }
    for heartbeat in catalog.heartbeats().iter().filter(|it| it.timeline == first.timeline) {
        let until_ms = heartbeat.until_ms;
        if heartbeat.index == first.index {
            // An idle cluster also has heartbeats at this index from before the backup. They are
            // skipped, unless the backup is dated in the future.
            if until_ms >= start_ms || starts_in_future {
                labels.push(Label { earliest_ms: until_ms, latest_ms: until_ms, ..start });
            }
        } else if let Some(link) = link_followed_by(links, heartbeat) {
            labels.push(label_after(link, until_ms));
        }
    }
    labels.sort_by_key(|it| it.index);
    labels
}

/// Whether the link uses its segment up to the last entry.
fn is_whole(link: &Link) -> bool {
    link.segment.last == link.last
}

/// Returns the label for a time that is stated for the last entry of the link's segment.
fn label_after(link: Link, stated_ms: i64) -> Label {
    Label {
        index: link.segment.last,
        revision: link.segment.revision,
        earliest_ms: stated_ms,
        latest_ms: stated_ms.max(link.written_ms),
    }
}

/// Finds the whole link that ends with the entry to which the heartbeat refers.
fn link_followed_by(links: &Links, heartbeat: &Heartbeat) -> Option<Link> {
    let link = links.get(links.partition_point(|link| link.last < heartbeat.index))?;
    let is_same_entry = link.last == heartbeat.index && link.segment.checksum == heartbeat.checksum;
    (is_same_entry && is_whole(&link)).then_some(link)
}

/// The backups in and after the stretch whose names have an earlier time than a label before them.
fn backups_going_back(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    labels: &[Label],
) -> Vec<BackupName> {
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

/// Returns the heartbeats of a timeline that are dated before an earlier segment, or after a later
/// segment. Such a heartbeat may be the only evidence that a clock went back.
pub(super) fn contradictions(segments: &Links, heartbeats: &[Heartbeat]) -> BTreeSet<Heartbeat> {
    let is_back = |from_ms: i64, to_ms: i64| from_ms.saturating_sub(to_ms) > STEP_BACK_MS;
    let mut contradicting = BTreeSet::new();

    let mut earlier = segments.iter().peekable();
    let mut highest_ms = 0;
    for heartbeat in heartbeats {
        while let Some(link) = earlier.next_if(|link| link.last <= heartbeat.index) {
            highest_ms = link.segment.until_ms.max(highest_ms);
        }
        if is_back(highest_ms, heartbeat.until_ms) {
            contradicting.insert(*heartbeat);
        }
    }

    let mut later = segments.iter().rev().peekable();
    let mut lowest_ms = i64::MAX;
    for heartbeat in heartbeats.iter().rev() {
        while let Some(link) = later.next_if(|link| link.last > heartbeat.index) {
            lowest_ms = link.latest_ms().min(lowest_ms);
        }
        if is_back(heartbeat.until_ms, lowest_ms) {
            contradicting.insert(*heartbeat);
        }
    }
    contradicting
}
