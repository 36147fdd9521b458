//! The backups and log segments of one cluster id, and the moments that they can restore.

use serde::Serialize;

use crate::backup::format::names::{BackupName, Id, SegmentName};

/// A listing. A week of the log takes 5 MB here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    backups: Vec<BackupName>,
    segments: Vec<SegmentName>,
}

/// A segment of a chain. Its entries after `last` are taken from the next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub segment: SegmentName,
    pub last: u64,
}

/// Each moment from the first to the last can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    pub timeline: Id,
    pub first_ms: i64,
    pub last_ms: i64,
    pub first_revision: i64,
    pub last_revision: i64,
}

/// How far the log leads from a backup.
pub(super) struct Reach<'a> {
    pub(super) links: &'a [Link],
    pub(super) span: Span,
    /// The first and the last missing index, if the timeline goes on after them.
    pub(super) gap: Option<(u64, u64)>,
}

impl Catalog {
    pub fn new(mut backups: Vec<BackupName>, mut segments: Vec<SegmentName>) -> Self {
        backups.sort_unstable();
        segments.sort_unstable();
        Self { backups, segments }
    }

    /// By timeline and index: the last one is the newest.
    pub fn backups(&self) -> &[BackupName] {
        &self.backups
    }

    /// By timeline and last index.
    pub fn segments(&self) -> &[SegmentName] {
        &self.segments
    }

    /// The backups of each timeline, from the oldest timeline on.
    pub(super) fn timelines(&self) -> impl DoubleEndedIterator<Item = &[BackupName]> {
        self.backups.chunk_by(|a, b| a.timeline == b.timeline)
    }

    pub(super) fn segments_of(&self, timeline: Id) -> &[SegmentName] {
        let start = self.segments.partition_point(|it| it.timeline < timeline);
        let end = self.segments.partition_point(|it| it.timeline <= timeline);
        self.segments.get(start..end).unwrap_or_default()
    }

    /// The segments that lead to the end of a timeline, with each index at most once.
    ///
    /// Two members may have stored the same entries. So the chain is built from its end: the
    /// segment that ends with the entry that the next one follows, or else one that has this index.
    /// The reader compares the checksums at each joint again.
    pub(super) fn chain(&self, timeline: Id) -> Vec<Link> {
        let all = self.segments_of(timeline);
        let mut chain = Vec::new();
        let mut next = all.last().map(|&segment| Link { segment, last: segment.last });
        while let Some(link) = next {
            chain.push(link);
            let (index, checksum) = (link.segment.first.saturating_sub(1), link.segment.follows);
            let (before, after) = all.split_at(all.partition_point(|it| it.last < index));
            let mut ends_there = after.iter().take_while(|it| it.last == index);
            let exact = ends_there.find(|it| it.checksum == checksum || checksum == Id(0));
            let around = || after.iter().find(|it| it.first <= index && index < it.last);
            next = match exact.or_else(around) {
                Some(&segment) => Some(Link { segment, last: index }),
                None => before.last().map(|&segment| Link { segment, last: segment.last }),
            };
        }
        chain.reverse();
        chain
    }

    /// What can be restored, by timeline and time. A backup without log is a span of one moment.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for backups in self.timelines() {
            let chain = backups.first().map(|it| self.chain(it.timeline)).unwrap_or_default();
            for backup in backups {
                let span = reach(backup, backups, &chain).span;
                match spans.last_mut() {
                    Some(last)
                        if last.timeline == span.timeline && span.first_ms <= last.last_ms =>
                    {
                        last.last_ms = last.last_ms.max(span.last_ms);
                        last.last_revision = last.last_revision.max(span.last_revision);
                    }
                    _ => spans.push(span),
                }
            }
        }
        spans
    }
}

/// `backups` and `chain` are those of the backup's timeline.
pub(super) fn reach<'a>(
    backup: &BackupName,
    backups: &[BackupName],
    chain: &'a [Link],
) -> Reach<'a> {
    let (_, later) = chain.split_at(chain.partition_point(|link| link.last <= backup.index));
    let (mut index, mut last_ms, mut revision) = (backup.index, backup.unix_ms, backup.revision);
    let mut count = 0;
    for link in later {
        if link.segment.first.saturating_sub(1) > index {
            break;
        }
        (index, count) = (link.last, count + 1);
        if link.last == link.segment.last {
            last_ms = last_ms.max(link.segment.until_ms);
            revision = revision.max(link.segment.revision);
        }
    }
    // A later backup with the same revision shows that no key has changed until then.
    let reached = revision;
    for same in backups.iter().filter(|it| it.index <= index || it.revision == reached) {
        last_ms = last_ms.max(same.unix_ms);
        revision = revision.max(same.revision);
    }
    let (links, after_gap) = later.split_at(count);
    let next_segment = after_gap.first().map(|link| link.segment.first - 1);
    let next_backup = backups.iter().find(|it| it.index > index && it.revision > revision);
    let gap_end = next_segment.into_iter().chain(next_backup.map(|it| it.index)).min();
    let span = Span {
        timeline: backup.timeline,
        first_ms: backup.unix_ms,
        last_ms,
        first_revision: backup.revision,
        last_revision: revision,
    };
    Reach { links, span, gap: gap_end.map(|end| (index + 1, end)) }
}
