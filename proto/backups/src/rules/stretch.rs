//! Computes from a [`Catalog`] which moments can be restored.
//!
//! `chain.rs` selects the log segments of each timeline (one history of the cluster). Each element
//! of that chain is a [`Link`]: a segment, and the last entry that is used from it. Missing
//! segments divide the chain into [`Stretch`]es, which are shown to operators as [`Span`]s.
//!
//! A *heartbeat* is a stored object which states that there was no write between an entry and a
//! time.

use serde::Serialize;

use super::catalog::Catalog;
use super::links::{Link, Links};
use crate::clock::CLOCK_TOLERANCE_MS;
use crate::format::names::{BackupName, Heartbeat, Id};

/// A span has uncertain times if a segment is dated more than this before the previous segment, or
/// if the first segment is dated that much before the backup.
const UNCERTAIN_STEP_BACK_MS: i64 = 30 * CLOCK_TOLERANCE_MS;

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
    /// The log after `first`.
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
            let step_back_ms = previous_ms.saturating_sub(segment.until_ms);
            if lacks_time || step_back_ms > UNCERTAIN_STEP_BACK_MS {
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

/// The objects of a timeline that come after a stretch.
struct Remainder<'a> {
    backups: &'a [BackupName],
    /// The link with which the log resumes after the gap.
    next_link: Option<Link>,
    /// Set if the end of the timeline's log is lost: a heartbeat shows that this entry was stored,
    /// but no segment reaches it.
    lost_last_index: Option<u64>,
}

impl Remainder<'_> {
    /// Returns the next backup if it shows that nothing has changed since the stretch, which ends
    /// at `revision` and consists of `links`.
    fn unchanged_backup(&self, revision: i64, links: &Links) -> Option<BackupName> {
        // The same revision means that no key has changed.
        let backup = self.backups.first().filter(|it| it.revision == revision)?;
        // Lost entries may still have changed users or leases. However, a gap between two backups
        // without a log is no loss, because retention leaves such gaps.
        let is_left_by_retention =
            |next: Link| links.is_empty() && next.segment.first > backup.index;
        let has_lost_entries = self.lost_last_index.is_some()
            || self.next_link.is_some_and(|next| !is_left_by_retention(next));
        (!has_lost_entries).then_some(*backup)
    }

    /// Returns the last index of the gap after a stretch that ends at `revision`. The gap ends
    /// where the log resumes or was lost, or at the first backup with other keys if that is
    /// earlier.
    fn last_missing_index(&self, revision: i64) -> Option<u64> {
        let before_next_link = self.next_link.map(|link| link.segment.first - 1);
        let according_to_log = before_next_link.or(self.lost_last_index);
        let changed_backup = self.backups.iter().find(|it| it.revision > revision);
        according_to_log.into_iter().chain(changed_backup.map(|it| it.index)).min()
    }
}

impl Catalog {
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
        let (links_before, links_from_first) =
            chain.split_at(chain.partition_point(|it| it.last <= first.index));
        let (links, links_after_gap) =
            links_from_first.split_at(count_without_gap(&links_from_first, first.index));
        let last_index = links.last().map_or(first.index, |link| link.last);
        let (own_backups, later_backups) =
            backups.split_at(backups.partition_point(|it| it.index <= last_index));
        let remainder = Remainder {
            backups: later_backups,
            next_link: links_after_gap.get(0),
            lost_last_index: self.lost_last_index(first.timeline, last_index),
        };

        let last_revision = highest_revision(&links, own_backups);
        let last_link = links.last().or(links_before.last());
        let backup_at_end = own_backups.last().filter(|it| it.index == last_index).copied();
        Stretch {
            first,
            backups: own_backups,
            last_revision,
            complete_ms: self.complete_ms(first.timeline, last_index, last_link),
            written_ms: links.last().map_or(0, |link| link.latest_ms()),
            witness: remainder.unchanged_backup(last_revision, &links).or(backup_at_end),
            gap: remainder.last_missing_index(last_revision).map(|last| (last_index + 1, last)),
            links,
        }
    }

    /// Returns [`Stretch::complete_ms`] for a stretch that ends with the entry `last_index`.
    /// `last_link` is the last link of the chain that does not go beyond that entry.
    fn complete_ms(&self, timeline: Id, last_index: u64, last_link: Option<Link>) -> i64 {
        // The time and the checksum in a segment's name refer to its last entry, so they apply only
        // if the segment is used whole, and ends the stretch.
        let whole_link = last_link.filter(Link::is_whole);
        let last_segment = whole_link.map(|link| link.segment).filter(|it| it.last == last_index);
        let is_at_end = |heartbeat: &&Heartbeat| {
            heartbeat.timeline == timeline
                && heartbeat.index == last_index
                && last_segment.is_none_or(|segment| segment.checksum == heartbeat.checksum)
        };
        let times = self.heartbeats().iter().filter(is_at_end).map(|it| it.until_ms);
        times.chain(last_segment.map(|it| it.until_ms)).max().unwrap_or_default()
    }

    /// Returns the index of a timeline's last heartbeat, if it is beyond both `last_index` and all
    /// segments. A heartbeat always refers to a stored entry, so the end of the log is then lost.
    fn lost_last_index(&self, timeline: Id, last_index: u64) -> Option<u64> {
        let last_link = self.segments_of(timeline).last();
        let last_stored = last_link.map_or(last_index, |link| link.last.max(last_index));
        let mut heartbeats = self.heartbeats().iter();
        heartbeats.rfind(|it| it.timeline == timeline && it.index > last_stored).map(|it| it.index)
    }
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

/// The highest revision that `links` or `backups` are known to reach.
fn highest_revision(links: &Links, backups: &[BackupName]) -> i64 {
    // The revision in a segment's name applies only if the segment is used to its end.
    let whole_links = links.iter().filter(Link::is_whole);
    let revisions = whole_links.map(|link| link.segment.revision);
    revisions.chain(backups.iter().map(|it| it.revision)).max().unwrap_or(0)
}
