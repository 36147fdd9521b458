//! The backups and log segments of one cluster id, and the moments that they can restore.

use std::ops::Range;

use serde::Serialize;

use super::links::{Link, Links};
use crate::clock::CLOCK_TOLERANCE_MS;
use crate::format::names::{BackupName, Heartbeat, Id, SegmentName};

/// A listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    backups: Vec<BackupName>,
    /// Whole segments, by timeline and last index.
    pub(super) segments: Links,
    heartbeats: Vec<Heartbeat>,
}

/// Each moment from the first to the last can be restored.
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
    /// The log shows that there was no later change until this time.
    pub(super) complete_ms: i64,
    /// When its last segment was written.
    pub(super) written_ms: i64,
    /// The last backup that has the keys of the end. It shows the same until its own time.
    pub(super) witness: Option<BackupName>,
    /// The first and the last missing index, if the timeline goes on after them.
    pub(super) gap: Option<(u64, u64)>,
}

impl Stretch<'_> {
    pub(super) fn last_index(&self) -> u64 {
        self.links.last().map_or(self.first.index, |link| link.last)
    }

    pub(super) fn span(&self) -> Span {
        let mut latest_ms = self.first.unix_ms;
        let is_uncertain = |Link { segment, .. }| {
            let goes_back = latest_ms.saturating_sub(segment.until_ms) > 30 * CLOCK_TOLERANCE_MS;
            latest_ms = segment.until_ms;
            segment.first_ms == 0 || goes_back
        };
        Span {
            timeline: self.first.timeline,
            first_ms: self.first.unix_ms,
            last_ms: self.complete_ms.max(self.witness.unwrap_or(self.first).unix_ms),
            first_revision: self.first.revision,
            last_revision: self.last_revision,
            has_uncertain_times: self.links.iter().any(is_uncertain),
        }
    }
}

/// The first segment that continues after the entry `index`, with its position, and cut there.
fn around(all: &Links, index: u64) -> Option<(usize, Link)> {
    let start = all.partition_point(|link| link.last <= index);
    let later = all.slice(start..all.len());
    let (position, link) =
        (start..).zip(later.iter()).find(|(_, link)| link.segment.first <= index)?;
    Some((position, Link { last: index, ..link }))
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

    /// The position of the segment with which the log ends, among `all` of a timeline. Usually the
    /// sidecars continue the longest one. If they do not, that one has arrived late, or it is of a
    /// copy of the cluster that has stopped.
    fn end(&self, all: &Links) -> Option<usize> {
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

    /// By timeline, index and time.
    pub fn heartbeats(&self) -> &[Heartbeat] {
        &self.heartbeats
    }

    /// By timeline and index: the last one is the newest.
    pub fn backups(&self) -> &[BackupName] {
        &self.backups
    }

    /// By timeline and last index.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = SegmentName> {
        self.segments.iter().map(|link| link.segment)
    }

    /// The backups of each timeline, from the oldest timeline on.
    pub(super) fn timelines(&self) -> impl DoubleEndedIterator<Item = &[BackupName]> {
        self.backups.chunk_by(|a, b| a.timeline == b.timeline)
    }

    /// The newest timeline after `timeline` that has a log and no backup, and its last time.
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

    /// The segments that lead to the end of a timeline, with each index at most once.
    ///
    /// Two members may have stored the same entries, and a copy of a cluster other ones. So the
    /// chain is built from its end: before each segment comes the one that ends with the entry that
    /// it follows, or else one that has this index. The reader compares the checksums at each joint
    /// again.
    pub(super) fn chain(&self, timeline: Id) -> Links {
        let all = self.segments_of(timeline);
        let mut backwards = (0..all.len()).rev().zip(all.iter().rev()).peekable();
        // The lowest index in the segments that were passed. It saves a search at each gap.
        let mut lowest = u64::MAX;
        // The positions of adjacent links, and the last entry of each such run.
        let mut runs: Vec<(Range<usize>, u64)> = Vec::new();
        let mut next = self.end(&all).and_then(|position| Some((position, all.get(position)?)));
        while let Some((position, Link { segment, last, .. })) = next {
            match runs.last_mut() {
                Some((run, _)) if run.start == position + 1 && last == segment.last => {
                    run.start -= 1;
                }
                _ => runs.push((position..position + 1, last)),
            }

            let index = segment.first.saturating_sub(1);
            let mut exact = None;
            while let Some((position, link)) = backwards.next_if(|(_, link)| link.last >= index) {
                lowest = lowest.min(link.segment.first);
                if link.last == index && [link.segment.checksum, Id(0)].contains(&segment.follows) {
                    exact = Some((position, link));
                }
            }
            next = exact;
            if next.is_none() && lowest <= index {
                next = around(&all, index);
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

    /// By timeline and index.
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

    /// `backups` begin with `first`, and `chain` is that of their timeline.
    fn stretch<'a>(
        &self,
        first: BackupName,
        backups: &'a [BackupName],
        chain: &Links,
    ) -> Stretch<'a> {
        let (before, later) = chain.split_at(chain.partition_point(|it| it.last <= first.index));
        // This becomes the last entry that the log reaches without a gap.
        let mut index = first.index;
        let follows = |link: &Link| {
            let follows = link.segment.first - 1 <= index;
            if follows {
                index = link.last;
            }
            follows
        };
        let (links, after_gap) = later.split_at(later.iter().take_while(follows).count());
        let (backups, beyond) = backups.split_at(backups.partition_point(|it| it.index <= index));

        let end = links.last().or(before.last()).filter(|link| link.last == index);
        let end = end.map(|link| link.segment).filter(|segment| segment.last == index);
        let is_at_end = |heartbeat: &&Heartbeat| {
            heartbeat.timeline == first.timeline
                && heartbeat.index == index
                && end.is_none_or(|end| end.checksum == heartbeat.checksum)
        };
        let times = self.heartbeats.iter().filter(is_at_end).map(|it| it.until_ms);
        let complete_ms = times.chain(end.map(|it| it.until_ms)).max().unwrap_or_default();
        let written_ms = links.last().map_or(0, |link| link.latest_ms());

        let whole = links.iter().filter(|link| link.last == link.segment.last);
        let revisions = whole.map(|link| link.segment.revision);
        let revision = revisions.chain(backups.iter().map(|it| it.revision)).max().unwrap_or(0);

        // A heartbeat follows a stored entry, so it shows that the end of the log is missing.
        let stored = self.segments_of(first.timeline).last().map_or(index, |it| it.last.max(index));
        let is_beyond = |it: &&Heartbeat| it.timeline == first.timeline && it.index > stored;
        let lost_end = self.heartbeats.iter().rfind(is_beyond);

        // Lost entries that changed no key may have changed users or leases.
        // Retention leaves such gaps only between backups without a log.
        let has_no_loss = |idle: &&BackupName| {
            let is_expired = |next: Link| links.is_empty() && next.segment.first > idle.index;
            lost_end.is_none() && after_gap.get(0).is_none_or(is_expired)
        };
        let idle = beyond.first().filter(|it| it.revision == revision).filter(has_no_loss);
        let witness = idle.or(backups.last().filter(|it| it.index == index)).copied();

        let next_backup = beyond.iter().find(|it| it.revision > revision).map(|it| it.index);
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
            gap: last_missing.map(|last| (index + 1, last)),
        }
    }

    /// What can be restored, by timeline and index. A backup without log is a span of one moment.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        let mut witness = None;
        for stretch in self.stretches() {
            let span = stretch.span();
            let before = std::mem::replace(&mut witness, stretch.witness);
            match spans.last_mut() {
                // No key has changed in the gap.
                Some(last) if before == Some(stretch.first) => {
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
