//! Computes from the listed objects of one cluster which moments can be restored.
//!
//! The objects are backups, log segments, and *heartbeats*, which state that there was no write
//! between an entry and a time. Each belongs to a *timeline*, one history of the cluster. Segments
//! may overlap, so [`Catalog::chain`] first selects a sequence of them for each timeline. Missing
//! segments divide that chain into [`Stretch`]es, which are shown to operators as [`Span`]s.

use std::ops::Range;

use serde::Serialize;

use super::links::{Link, Links};
use crate::clock::CLOCK_TOLERANCE_MS;
use crate::format::names::{BackupName, Heartbeat, Id, SegmentName};

/// A span has uncertain times if a segment is dated more than this (one minute) before the previous
/// segment, or if the first segment is dated that much before the backup.
const UNCERTAIN_STEP_BACK_MS: i64 = 30 * CLOCK_TOLERANCE_MS;

/// The names of a cluster's objects, from one listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    backups: Vec<BackupName>,
    /// Whole segments, by timeline and last index.
    pub(super) segments: Links,
    heartbeats: Vec<Heartbeat>,
}

/// A period in which every moment can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    pub timeline: Id,
    pub first_ms: i64,
    pub last_ms: i64,
    pub first_revision: i64,
    pub last_revision: i64,
    /// Whether the time of a write is missing or uncertain. A restore refuses the times around it.
    pub has_uncertain_times: bool,
}

/// A backup, and the log and the backups that follow it without a gap.
#[derive(Debug)]
pub(super) struct Stretch<'a> {
    pub(super) first: BackupName,
    /// All its backups, including `first`.
    pub(super) backups: &'a [BackupName],
    pub(super) links: Links,
    last_revision: i64,
    /// The last segment or a heartbeat shows that the stretch contains all writes up to this time.
    /// It is 0 if there is neither.
    pub(super) complete_ms: i64,
    /// When its last segment was written.
    pub(super) written_ms: i64,
    /// A backup that contains the same keys as the end of the stretch, and so shows that no key
    /// changed until the backup's time. It may be the first backup of the next stretch.
    pub(super) witness: Option<BackupName>,
    /// The first and the last missing index after the stretch, if the timeline continues.
    pub(super) gap: Option<(u64, u64)>,
}

impl Stretch<'_> {
    pub(super) fn last_index(&self) -> u64 {
        self.links.last().map_or(self.first.index, |link| link.last)
    }

    fn has_uncertain_times(&self) -> bool {
        let mut previous_ms = self.first.unix_ms;
        for Link { segment, .. } in self.links.iter() {
            let lacks_time = segment.first_ms == 0;
            if lacks_time || previous_ms.saturating_sub(segment.until_ms) > UNCERTAIN_STEP_BACK_MS {
                return true;
            }
            previous_ms = segment.until_ms;
        }
        false
    }

    pub(super) fn span(&self) -> Span {
        Span {
            timeline: self.first.timeline,
            first_ms: self.first.unix_ms,
            last_ms: self.complete_ms.max(self.witness.unwrap_or(self.first).unix_ms),
            first_revision: self.first.revision,
            last_revision: self.last_revision,
            has_uncertain_times: self.has_uncertain_times(),
        }
    }
}

/// Finds the first segment that contains both the entry `index` and later entries. Returns its
/// position in `all`, and a link that uses the segment only up to `index`.
fn find_spanning(all: &Links, index: u64) -> Option<(usize, Link)> {
    let start = all.partition_point(|link| link.last <= index);
    let later = all.slice(start..all.len());
    let (position, link) =
        (start..).zip(later.iter()).find(|(_, link)| link.segment.first <= index)?;
    Some((position, Link { last: index, ..link }))
}

/// Counts the first of `links` that continue the log after the entry `start_index` without a gap.
fn count_without_gap(links: &Links, start_index: u64) -> usize {
    let mut reached_index = start_index;
    let mut count = 0;
    for link in links.iter() {
        let preceding_index = link.segment.first - 1;
        if preceding_index > reached_index {
            break;
        }
        reached_index = link.last;
        count += 1;
    }
    count
}

impl Catalog {
    pub(crate) fn new(mut backups: Vec<BackupName>, segments: Links) -> Self {
        backups.sort_unstable();
        Self { backups, segments, heartbeats: Vec::new() }
    }

    #[must_use]
    pub fn with_heartbeats(mut self, mut heartbeats: Vec<Heartbeat>) -> Self {
        heartbeats.sort_unstable();
        self.heartbeats = heartbeats;
        self
    }

    /// Returns the position of the segment that ends the log, among `all` segments of a timeline.
    ///
    /// Normally that is the segment with the highest index. The sidecars, however, continue the log
    /// from the segment with the highest number. If that segment or its heartbeat has a later time,
    /// it ends the log: the longer branch arrived late, or was stored by a copy of the cluster that
    /// has since stopped.
    fn end_of_log(&self, all: &Links) -> Option<usize> {
        let longest = all.last()?;
        let names = all.iter().map(|link| link.segment);
        let (position, continued) = names.enumerate().max_by_key(|(_, name)| name.number)?;
        let follows = |heartbeat: &&Heartbeat| {
            heartbeat.timeline == continued.timeline && heartbeat.checksum == continued.checksum
        };
        let beats = self.heartbeats.iter().filter(follows).map(|it| it.until_ms);
        let is_later = beats.chain([continued.until_ms]).any(|it| it > longest.latest_ms());
        Some(if is_later { position } else { all.len() - 1 })
    }

    /// Without the backups for which `keeps` is false.
    #[must_use]
    pub fn with_backups(mut self, keeps: impl Fn(&BackupName) -> bool) -> Self {
        self.backups.retain(keeps);
        self
    }

    /// Without the segments for which `keeps` is false.
    #[must_use]
    pub(crate) fn with_segments(mut self, keeps: impl Fn(&SegmentName) -> bool) -> Self {
        self.segments = self.segments.filter(|link| keeps(&link.segment));
        self
    }

    /// The heartbeats, sorted by timeline, index and time.
    pub fn heartbeats(&self) -> &[Heartbeat] {
        &self.heartbeats
    }

    /// The backups, sorted by timeline and index. The last one is the newest.
    pub fn backups(&self) -> &[BackupName] {
        &self.backups
    }

    /// The segments, sorted by timeline and last index.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = SegmentName> {
        self.segments.iter().map(|link| link.segment)
    }

    /// The backups of each timeline, from the oldest timeline on.
    pub(super) fn timelines(&self) -> impl DoubleEndedIterator<Item = &[BackupName]> {
        self.backups.chunk_by(|a, b| a.timeline == b.timeline)
    }

    /// Finds the newest timeline after `timeline` that has segments or heartbeats but no backup.
    /// Returns its id and the time of its latest object.
    pub(super) fn orphan_after(&self, timeline: Id) -> Option<(Id, i64)> {
        let segments = self.segments.iter().map(|link| (link.segment.timeline, link.latest_ms()));
        let all = segments.chain(self.heartbeats.iter().map(|it| (it.timeline, it.until_ms)));
        let has_backup = |id: Id| self.backups.binary_search_by_key(&id, |it| it.timeline).is_ok();
        all.filter(|(id, _)| *id > timeline && !has_backup(*id)).max()
    }

    pub(super) fn segments_of(&self, timeline: Id) -> Links {
        let start = self.segments.partition_point(|link| link.segment.timeline < timeline);
        let end = self.segments.partition_point(|link| link.segment.timeline <= timeline);
        self.segments.slice(start..end)
    }

    /// Selects the segments that lead to the end of a timeline, with each index at most once.
    ///
    /// Two members may have stored the same entries, and a copy of the cluster may have stored
    /// different entries at the same indexes. The chain is therefore built backwards from its end.
    /// The predecessor of a segment is, in order of preference:
    /// - a segment that ends with the preceding entry, and has the expected checksum;
    /// - a segment that contains the preceding index, and is used only up to that index;
    /// - the nearest earlier segment, which leaves a gap.
    ///
    /// A restore compares the checksums again wherever two segments meet.
    pub(super) fn chain(&self, timeline: Id) -> Links {
        let all = self.segments_of(timeline);
        let mut backwards = (0..all.len()).rev().zip(all.iter().rev()).peekable();
        // The lowest index in the segments visited so far. If it is above the index that is needed,
        // no segment spans that index, and the search is skipped.
        let mut lowest_index = u64::MAX;
        // The selected segments, newest first, as ranges of adjacent positions in `all`. Each range
        // is paired with the last entry that is used from it.
        let mut runs: Vec<(Range<usize>, u64)> = Vec::new();
        let mut next =
            self.end_of_log(&all).and_then(|position| Some((position, all.get(position)?)));
        while let Some((position, Link { segment, last, .. })) = next {
            match runs.last_mut() {
                Some((run, _)) if run.start == position + 1 && last == segment.last => {
                    // A whole segment directly before the current run extends that run.
                    run.start -= 1;
                }
                _ => runs.push((position..position + 1, last)),
            }

            let preceding_index = segment.first.saturating_sub(1);
            let mut exact = None;
            while let Some((position, link)) =
                backwards.next_if(|(_, link)| link.last >= preceding_index)
            {
                lowest_index = lowest_index.min(link.segment.first);
                // A `follows` of 0 is an unknown checksum, which matches any segment.
                let is_expected =
                    segment.follows == link.segment.checksum || segment.follows == Id(0);
                if link.last == preceding_index && is_expected {
                    exact = Some((position, link));
                }
            }
            next = exact;
            if next.is_none() && lowest_index <= preceding_index {
                next = find_spanning(&all, preceding_index);
            }
            next = next.or(backwards.peek().copied());
        }

        let mut chain = Links::default();
        for (run, last) in runs.into_iter().rev() {
            chain.extend_from(&all, run);
            chain.cut(last);
        }
        chain
    }

    /// Divides all timelines into stretches, sorted by timeline and index.
    pub(super) fn stretches(&self) -> Vec<Stretch<'_>> {
        let mut stretches = Vec::new();
        for mut backups in self.timelines() {
            let chain = backups.first().map(|it| self.chain(it.timeline)).unwrap_or_default();
            while let Some(&first) = backups.first() {
                let stretch = self.stretch(first, backups, &chain);
                (_, backups) = backups.split_at(stretch.backups.len());
                stretches.push(stretch);
            }
        }
        stretches
    }

    /// Builds the stretch that begins with the backup `first`. `backups` are `first` and the later
    /// backups of its timeline, and `chain` is that timeline's chain.
    fn stretch<'a>(
        &self,
        first: BackupName,
        backups: &'a [BackupName],
        chain: &Links,
    ) -> Stretch<'a> {
        let (before, later) = chain.split_at(chain.partition_point(|it| it.last <= first.index));
        let (links, after_gap) = later.split_at(count_without_gap(&later, first.index));
        let last_index = links.last().map_or(first.index, |link| link.last);
        let (backups, later_backups) =
            backups.split_at(backups.partition_point(|it| it.index <= last_index));

        let last_link = links.last().or(before.last());
        let complete_ms = self.complete_ms(first.timeline, last_index, last_link);
        let written_ms = links.last().map_or(0, |link| link.latest_ms());
        let lost_end = self.heartbeat_after_lost_end(first.timeline, last_index);

        // The revision in a segment's name applies only if the segment is used to its end.
        let whole = links.iter().filter(|link| link.last == link.segment.last);
        let revisions = whole.map(|link| link.segment.revision);
        let revision = revisions.chain(backups.iter().map(|it| it.revision)).max().unwrap_or(0);

        // If the first backup after the stretch has the same revision, no key changed in between.
        // It is a witness only if no stored entries were lost, because those may have changed users
        // or leases. A gap between two backups without a log is no loss: retention leaves such
        // gaps.
        let has_no_loss = |idle: &&BackupName| {
            let is_expired = |next: Link| links.is_empty() && next.segment.first > idle.index;
            lost_end.is_none() && after_gap.get(0).is_none_or(is_expired)
        };
        let idle = later_backups.first().filter(|it| it.revision == revision).filter(has_no_loss);
        let backup_at_end = backups.last().filter(|it| it.index == last_index);
        let witness = idle.or(backup_at_end).copied();

        // The gap ends where the log resumes or was lost, or at the first backup with other keys.
        let next_backup = later_backups.iter().find(|it| it.revision > revision).map(|it| it.index);
        let next_segment = after_gap.get(0).map(|link| link.segment.first - 1);
        let next_segment = next_segment.or(lost_end.map(|it| it.index));
        let last_missing = next_segment.into_iter().chain(next_backup).min();
        Stretch {
            first,
            backups,
            links,
            last_revision: revision,
            complete_ms,
            written_ms,
            witness,
            gap: last_missing.map(|last| (last_index + 1, last)),
        }
    }

    /// Returns [`Stretch::complete_ms`] for a stretch that ends with the entry `last_index`.
    /// `last_link` is the last link of the chain that does not go beyond that entry.
    fn complete_ms(&self, timeline: Id, last_index: u64, last_link: Option<Link>) -> i64 {
        // The segment whose last entry ends the stretch, if there is one.
        let end = last_link.filter(|link| link.last == last_index);
        let end = end.map(|link| link.segment).filter(|segment| segment.last == last_index);
        let is_at_end = |heartbeat: &&Heartbeat| {
            heartbeat.timeline == timeline
                && heartbeat.index == last_index
                && end.is_none_or(|end| end.checksum == heartbeat.checksum)
        };
        let times = self.heartbeats.iter().filter(is_at_end).map(|it| it.until_ms);
        times.chain(end.map(|it| it.until_ms)).max().unwrap_or_default()
    }

    /// Returns the last heartbeat of a timeline that is beyond both `last_index` and all segments.
    /// A heartbeat always refers to a stored entry, so it shows that the end of the log is lost.
    fn heartbeat_after_lost_end(&self, timeline: Id, last_index: u64) -> Option<&Heartbeat> {
        let last_link = self.segments_of(timeline).last();
        let last_stored = last_link.map_or(last_index, |link| link.last.max(last_index));
        self.heartbeats.iter().rfind(|it| it.timeline == timeline && it.index > last_stored)
    }

    /// Returns the periods that can be restored, sorted by timeline and index. A backup without a
    /// log is a span of one moment.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        let mut witness = None;
        for stretch in self.stretches() {
            let span = stretch.span();
            let previous_witness = std::mem::replace(&mut witness, stretch.witness);
            match spans.last_mut() {
                // No key changed between the two stretches, so they form one span.
                Some(last) if previous_witness == Some(stretch.first) => {
                    last.last_ms = span.last_ms;
                    last.last_revision = span.last_revision;
                    last.has_uncertain_times |= span.has_uncertain_times;
                }
                _ => spans.push(span),
            }
        }
        spans
    }
}
