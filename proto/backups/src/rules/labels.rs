//! Detects a *step*: a clock was set back, so that stored times contradict the order of the log.
//!
//! Three kinds of stored objects contain a log index and a time in their names: backups, *segments*
//! (uploaded pieces of the log) and *heartbeats* (empty objects which state that the cluster was
//! idle until that time). Such a pair of index and time is a *label*. Labels are collected for one
//! *stretch*: a backup and the log that follows it without a gap. A [`Link`] is one segment of that
//! log.
//!
//! Example: entry 100 has the label 12:00, and entry 200 has the label 11:00. The clock was set
//! back between the two entries, and either time may be the wrong one.
//!
//! Comparing a member's clock with the object store's does not always reveal a wrong time, because
//! the two may share a clock. A step is then the only evidence.

use std::collections::BTreeSet;

use super::catalog::Catalog;
use super::links::{Link, Links};
use super::stretch::Stretch;
use crate::clock::is_step_back;
use crate::format::names::{BackupName, Heartbeat};

/// The time that a backup's checkpoint is allowed to take. A backup is dated when its checkpoint is
/// complete. A write made during the checkpoint thus follows the backup in the log, but has an
/// earlier time. The backup's label is moved back by this much, so that this is not seen as a step.
const CHECKPOINT_MS: i64 = 60_000;

/// A backup's time is compared with only this many preceding labels. An earlier step is already
/// visible in the labels themselves.
const COMPARED_LABELS_MAX: usize = 8;

/// The index of a label or a write that comes after the end of the stretch.
pub(super) const AFTER_STRETCH: u64 = u64::MAX;

/// A moment at which `index` was the last entry of the log. Its time is a range, because the clocks
/// of the member and of the object store may disagree.
#[derive(Clone, Copy, Debug)]
pub(super) struct Label {
    pub index: u64,
    /// The store's revision at that moment.
    pub revision: i64,
    /// The lower bound of the time. It is the label's time when later labels are compared with it.
    pub earliest_ms: i64,
    /// The upper bound of the time. It is used to test whether this label is too early.
    pub latest_ms: i64,
}

/// The labels of one stretch.
pub(super) struct Labels {
    /// The labels of the first backup, the segments and the heartbeats, sorted by index. At the
    /// same index, a segment comes before heartbeats.
    stored: Vec<Label>,
    /// The labels of the backups that [`backups_after_step`] has found.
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
        let stored = stored_labels(catalog, stretch, start_ms, now_ms);

        // Backups and the current time are only tested for being too early, so they need no lower
        // bound.
        let mut backups = Vec::new();
        for backup in backups_after_step(catalog, stretch, &stored) {
            let is_in_stretch = stretch.backups.contains(&backup);
            let index = if is_in_stretch { backup.index } else { AFTER_STRETCH };
            let latest_ms = fetch_latest_ms(&backup);
            backups.push(Label { index, revision: backup.revision, earliest_ms: 0, latest_ms });
        }
        let revision = stretch.span().last_revision;
        let now = Label { index: AFTER_STRETCH, revision, earliest_ms: 0, latest_ms: now_ms };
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
        // A backup is certain to follow the write only if its revision is higher.
        let backups = self.backups.iter().filter(|it| it.revision > revision);
        let mut labels = self.stored.iter().chain(backups).chain([&self.now]);
        let after_step =
            labels.find(|it| it.index >= index && is_step_back(unix_ms, it.latest_ms))?;
        // A backup after the stretch may have a revision that the stretch does not reach.
        let last_revision = self.now.revision;
        Some(after_step.revision.min(last_revision))
    }

    /// Among the labels before the entry `index`, returns the one with the highest lower bound.
    pub(super) fn highest_label_before(&self, index: u64) -> Option<Label> {
        self.stored.iter().filter(|it| it.index < index).max_by_key(|it| it.earliest_ms).copied()
    }

    /// Returns the lower bounds of the labels at and after the entry `index`.
    pub(super) fn earliest_times_from(&self, index: u64) -> impl Iterator<Item = i64> {
        self.stored.iter().filter(move |it| it.index >= index).map(|it| it.earliest_ms)
    }

    /// Detects that the time `unix_ms` has occurred twice: the clock passed it, and was then set
    /// back across it. Returns a label from after that step whose time is still at most `unix_ms`.
    /// If such labels exist at several indexes, the highest index wins.
    pub(super) fn find_step_back_across(&self, unix_ms: i64) -> Option<Label> {
        // The highest time of any segment or backup so far.
        let mut highest_ms = 0;
        let mut found = None;
        for same_index in self.stored.chunk_by(|a, b| a.index == b.index) {
            // The first label at an index is that of the segment or the backup. The others are
            // heartbeats, which are left out here because no write happened at their times.
            highest_ms = same_index.first().map_or(0, |it| it.earliest_ms).max(highest_ms);
            let has_clock_passed = highest_ms > unix_ms;
            let is_after_step =
                |it: &&Label| it.latest_ms <= unix_ms && is_step_back(highest_ms, it.latest_ms);
            if has_clock_passed && let Some(label) = same_index.iter().find(is_after_step) {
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
    // A backup that is dated in the future proves a wrong clock, so its label is not moved back.
    let starts_in_future = start_ms > now_ms;
    let earliest_ms = if starts_in_future { start_ms } else { start_ms - CHECKPOINT_MS };
    // No label precedes the first backup, so it cannot be too early, and needs no upper bound.
    let start =
        Label { index: first.index, revision: first.revision, earliest_ms, latest_ms: i64::MAX };

    let mut labels = Vec::with_capacity(1 + links.len() + catalog.heartbeats().len());
    labels.push(start);
    for link in links.iter().filter(Link::is_whole) {
        labels.push(label_after(link, link.segment.until_ms));
    }
    for heartbeat in catalog.heartbeats().iter().filter(|it| it.timeline == first.timeline) {
        let until_ms = heartbeat.until_ms;
        if heartbeat.index == first.index {
            // An idle cluster also has heartbeats at this index from before the backup. They would
            // look like a step, so they are skipped. But if the backup is dated in the future, a
            // heartbeat with an earlier time may have been written after it.
            if until_ms >= start_ms || starts_in_future {
                labels.push(Label { earliest_ms: until_ms, latest_ms: until_ms, ..start });
            }
        } else if let Some(link) = link_followed_by(links, heartbeat) {
            labels.push(label_after(link, until_ms));
        }
    }
    labels.sort_by_key(|it| it.index);
    fill_unknown_revisions(&mut labels);
    labels
}

/// Raises each revision to that of the preceding label, because a segment states the revision 0 if
/// it is unknown.
fn fill_unknown_revisions(labels: &mut [Label]) {
    let mut known = 0;
    for label in labels {
        label.revision = label.revision.max(known);
        known = label.revision;
    }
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
    (is_same_entry && link.is_whole()).then_some(link)
}

/// Returns the backups in and after the stretch that are dated earlier than a label before them.
fn backups_after_step(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    labels: &[Label],
) -> Vec<BackupName> {
    let first = stretch.first;
    // A timeline is one history of the log. A backup of another timeline can be compared with the
    // labels only if it is at or beyond the end of the stretch.
    let is_in_or_after_stretch = |backup: &&BackupName| {
        **backup > first
            && (backup.timeline == first.timeline || backup.index >= stretch.last_index())
    };
    let is_after_step = |backup: &&BackupName| {
        let (before, _) = labels.split_at(labels.partition_point(|it| it.index <= backup.index));
        let mut compared = before.iter().rev().take(COMPARED_LABELS_MAX);
        compared.any(|it| is_step_back(it.earliest_ms, backup.unix_ms))
    };
    catalog.backups().iter().filter(is_in_or_after_stretch).filter(is_after_step).copied().collect()
}

/// Returns the heartbeats whose times contradict those of the segments. Such a heartbeat may be the
/// only evidence of a step. Both lists must belong to one timeline, and be sorted by index.
pub(super) fn contradicting_heartbeats(
    segments: &Links,
    heartbeats: &[Heartbeat],
) -> BTreeSet<Heartbeat> {
    let mut contradicting = BTreeSet::new();

    // The forward pass finds the heartbeats that are dated before a segment that precedes them.
    let mut earlier = segments.iter().peekable();
    let mut highest_ms = 0;
    for heartbeat in heartbeats {
        while let Some(link) = earlier.next_if(|link| link.last <= heartbeat.index) {
            highest_ms = link.segment.until_ms.max(highest_ms);
        }
        if is_step_back(highest_ms, heartbeat.until_ms) {
            contradicting.insert(*heartbeat);
        }
    }

    // The backward pass finds the heartbeats that are dated after a segment that follows them.
    let mut later = segments.iter().rev().peekable();
    let mut lowest_ms = i64::MAX;
    for heartbeat in heartbeats.iter().rev() {
        while let Some(link) = later.next_if(|link| link.last > heartbeat.index) {
            lowest_ms = link.latest_ms().min(lowest_ms);
        }
        if is_step_back(heartbeat.until_ms, lowest_ms) {
            contradicting.insert(*heartbeat);
        }
    }
    contradicting
}
