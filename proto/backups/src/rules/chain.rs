//! Selects the *chain* of a timeline (one history of a cluster): the sequence of stored log
//! segments that leads to the end of its log, and contains each index at most once.
//!
//! Two members may have stored the same entries, and a copy of the cluster may have stored
//! different entries at the same indexes. The chain is therefore built backwards from its end. A
//! restore compares the checksums again wherever two segments meet.
//!
//! An element of the chain is a [`Link`]: a segment, and the last entry that is used from it.

use std::iter::Peekable;
use std::ops::Range;

use super::catalog::Catalog;
use super::links::{Link, Links};
use crate::format::names::{Heartbeat, Id, SegmentName};

/// A link, preceded by its position among all segments of the timeline.
type PositionedLink = (usize, Link);

impl Catalog {
    /// Returns the chain of `timeline`, oldest link first.
    pub(super) fn chain(&self, timeline: Id) -> Links {
        let all = self.segments_of(timeline);
        let newest_first = (0..all.len()).rev().zip(all.iter().rev());
        let mut search = PredecessorSearch {
            all: &all,
            unvisited: newest_first.peekable(),
            lowest_visited_index: u64::MAX,
        };
        let mut selection = Selection::default();
        let end_position = self.end_of_log(&all);
        let mut next = end_position.and_then(|position| Some((position, all.get(position)?)));
        while let Some((position, link)) = next {
            selection.prepend(position, link);
            next = search.find_predecessor(&link.segment);
        }
        selection.into_links(&all)
    }

    /// Returns the position of the segment that ends the log, among `all` segments of a timeline.
    ///
    /// Normally that is the segment with the highest index. The sidecars, however, number the
    /// segments consecutively, and continue the log from the one with the highest number. If that
    /// segment or its heartbeat has a later time, it ends the log: the longer branch arrived late,
    /// or was stored by a copy of the cluster that has since stopped.
    fn end_of_log(&self, all: &Links) -> Option<usize> {
        let highest_indexed = all.last()?;
        let segments = all.iter().map(|link| link.segment);
        let (position, highest_numbered) =
            segments.enumerate().max_by_key(|(_, segment)| segment.number)?;
        let is_later = self.last_entry_until_ms(&highest_numbered) > highest_indexed.latest_ms();
        Some(if is_later { position } else { all.len() - 1 })
    }

    /// The latest time at which, according to `segment` or to a heartbeat, the segment's last entry
    /// was still the last entry of the log.
    fn last_entry_until_ms(&self, segment: &SegmentName) -> i64 {
        let refers_to_segment = |heartbeat: &&Heartbeat| {
            heartbeat.timeline == segment.timeline && heartbeat.checksum == segment.checksum
        };
        let heartbeats = self.heartbeats().iter().filter(refers_to_segment);
        heartbeats.map(|it| it.until_ms).fold(segment.until_ms, i64::max)
    }
}

/// Finds the predecessor of each link, while it walks backwards through a timeline's segments.
struct PredecessorSearch<'a, I: Iterator<Item = PositionedLink>> {
    all: &'a Links,
    /// The segments that the walk has not reached, newest first.
    unvisited: Peekable<I>,
    /// The lowest index in the visited segments. None of them contains an entry below it.
    lowest_visited_index: u64,
}

impl<I: Iterator<Item = PositionedLink>> PredecessorSearch<'_, I> {
    /// Returns the predecessor of `segment`, which is, in order of preference:
    /// - a segment that ends with the preceding entry, and has the expected checksum;
    /// - a segment that contains the preceding index, and is used only up to that index;
    /// - the nearest earlier segment, which leaves a gap.
    fn find_predecessor(&mut self, segment: &SegmentName) -> Option<PositionedLink> {
        let preceding_index = segment.first.saturating_sub(1);
        if let Some(exact) = self.advance_to(preceding_index, segment.follows) {
            return Some(exact);
        }
        // This check only saves the search.
        let may_be_spanned = self.lowest_visited_index <= preceding_index;
        if may_be_spanned && let Some(spanning) = find_spanning(self.all, preceding_index) {
            return Some(spanning);
        }
        self.unvisited.peek().copied()
    }

    /// Visits the segments that end at or after the entry `index`. Returns the last one visited
    /// that ends exactly there and has `checksum`. A `checksum` of 0 is unknown, and matches any.
    fn advance_to(&mut self, index: u64, checksum: Id) -> Option<PositionedLink> {
        let mut exact = None;
        while let Some((position, link)) = self.unvisited.next_if(|(_, link)| link.last >= index) {
            self.lowest_visited_index = self.lowest_visited_index.min(link.segment.first);
            let has_checksum =
                checksum == link.segment.checksum || checksum == Id::UNKNOWN_CHECKSUM;
            if link.last == index && has_checksum {
                exact = Some((position, link));
            }
        }
        exact
    }
}

/// Finds the first segment that contains both the entry `index` and later entries. Returns its
/// position in `all`, and a link that uses the segment only up to `index`.
fn find_spanning(all: &Links, index: u64) -> Option<PositionedLink> {
    let start = all.partition_point(|link| link.last <= index);
    let later = all.slice(start..all.len());
    let (position, link) =
        (start..).zip(later.iter()).find(|(_, link)| link.segment.first <= index)?;
    Some((position, Link { last: index, ..link }))
}

/// The links that have been selected so far. A timeline may have millions of segments, so adjacent
/// links are recorded together as one [`Run`].
#[derive(Default)]
struct Selection {
    newest_first: Vec<Run>,
}

/// Selected segments that are adjacent among all segments of the timeline.
struct Run {
    positions: Range<usize>,
    /// The last entry that is used from the last of these segments. The others are used whole.
    last_index: u64,
}

impl Selection {
    /// Selects a link that precedes all links selected so far.
    fn prepend(&mut self, position: usize, link: Link) {
        let is_whole = link.is_whole();
        match self.newest_first.last_mut() {
            Some(run) if is_whole && run.positions.start == position + 1 => {
                run.positions.start = position;
            }
            _ => {
                let run = Run { positions: position..position + 1, last_index: link.last };
                self.newest_first.push(run);
            }
        }
    }

    /// Takes the selected links from `all`, oldest first.
    fn into_links(self, all: &Links) -> Links {
        let mut chain = Links::default();
        for run in self.newest_first.into_iter().rev() {
            chain.extend_from(all, run.positions);
            chain.cut(run.last_index);
        }
        chain
    }
}
