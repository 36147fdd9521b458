//! Plans the watches with which a standby fetches missing revisions from the cluster that it copies
//! (the source), and groups their events by revision.
//!
//! etcd sends a lagging watcher 1,000 revisions in each pass. A pass reads all newer history while
//! it holds the lock that writes need, and serves all lagging watchers. A single watch would need
//! many passes, which is slow and stalls the source's writers. The standby therefore divides the
//! missing revisions into *segments*, and opens one watch for each segment at the same time.

use crate::command::KeyChange;

/// The revisions that etcd sends in one pass.
const SEGMENT_REVISIONS: i64 = 1000;
/// The fewest segments that are allowed at a time, even if they could exceed `BUFFER_BYTES`.
const SEGMENTS_MIN: usize = 4;
pub const SEGMENTS_MAX: usize = 32;
/// The lag, in revisions, above which the open-ended watch is replaced by new segments.
const LAG_MAX: i64 = 4 * SEGMENT_REVISIONS;
/// The memory for revisions that are received and not proposed yet.
pub const BUFFER_BYTES: usize = 32 << 20;

/// The revisions of one watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    pub first: i64,
    /// `None` if the watch stays open for new revisions.
    pub last: Option<i64>,
}

/// The watches to open together, for revisions from `next` on. `newest` is the source's revision.
/// `revision_bytes` is the estimated size of one revision, which limits the number of watches.
pub fn segments(next: i64, newest: i64, revision_bytes: usize) -> Vec<Segment> {
    let segment_bytes = revision_bytes.max(1).saturating_mul(SEGMENT_REVISIONS as usize);
    let count_max = (BUFFER_BYTES / segment_bytes).clamp(SEGMENTS_MIN, SEGMENTS_MAX);
    let mut planned = Vec::new();
    let mut first = next;
    while planned.len() < count_max {
        let last = first.saturating_add(SEGMENT_REVISIONS - 1);
        if last >= newest {
            planned.push(Segment { first, last: None });
            break;
        }
        planned.push(Segment { first, last: Some(last) });
        first = last + 1;
    }
    planned
}

/// Whether the open-ended watch lags so far that it should be replaced by new segments. It has
/// received `revision`, while the source is at `newest`.
pub const fn has_fallen_behind(revision: i64, newest: i64) -> bool {
    newest.saturating_sub(revision) > LAG_MAX
}

/// Changes of one revision. A large revision is divided into several parts.
#[derive(Debug, PartialEq, Eq)]
pub struct Part {
    pub revision: i64,
    pub changes: Vec<KeyChange>,
    pub is_last: bool,
}

/// The source's watch has skipped a revision, or has gone back to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its watch has sent revision {found} instead of {expected}")]
pub struct Gap {
    pub expected: i64,
    pub found: i64,
}

/// Groups the events of a watch by revision, and finds a revision that is missing.
#[derive(Debug)]
pub struct Assembler {
    /// The revision of `changes`, or the next one if there are none.
    revision: i64,
    changes: Vec<KeyChange>,
    bytes: usize,
    part_bytes: usize,
}

impl Assembler {
    /// A new part begins whenever the changes of a revision have reached `part_bytes`.
    pub const fn new(first_revision: i64, part_bytes: usize) -> Self {
        Self { revision: first_revision, changes: Vec::new(), bytes: 0, part_bytes }
    }

    /// Adds an event. If the event begins a new part, returns the previous part.
    pub fn push(&mut self, revision: i64, change: KeyChange) -> Result<Option<Part>, Gap> {
        let expected = if self.changes.is_empty() { self.revision } else { self.revision + 1 };
        let part = if revision == self.revision {
            if self.bytes >= self.part_bytes { Some(self.take_part()) } else { None }
        } else if revision == expected {
            self.end()
        } else {
            return Err(Gap { expected, found: revision });
        };
        self.bytes += change.bytes();
        self.changes.push(change);
        Ok(part)
    }

    /// Completes the current revision, and returns its last part. It may be called at the end of a
    /// watch response, unless that response is marked as a fragment. etcd splits a revision across
    /// responses only in that case.
    pub fn end(&mut self) -> Option<Part> {
        if self.changes.is_empty() {
            return None;
        }
        let part = Part { is_last: true, ..self.take_part() };
        self.revision += 1;
        Some(part)
    }

    fn take_part(&mut self) -> Part {
        self.bytes = 0;
        Part { revision: self.revision, changes: std::mem::take(&mut self.changes), is_last: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_gap_needs_one_watch() {
        for newest in [9, 10, 1009] {
            assert_eq!(segments(10, newest, 100), [Segment { first: 10, last: None }]);
        }
    }

    #[test]
    fn segments_adjoin_and_only_the_one_with_the_newest_revision_is_open() {
        let planned = segments(10, 2010, 100);
        let bounds: Vec<_> = planned.iter().map(|it| (it.first, it.last)).collect();
        assert_eq!(bounds, [(10, Some(1009)), (1010, Some(2009)), (2010, None)]);
    }

    #[test]
    fn larger_revisions_get_fewer_watches() {
        let counts = [0, 4096, usize::MAX].map(|bytes| segments(1, 1 << 40, bytes).len());
        assert_eq!(counts, [SEGMENTS_MAX, 8, SEGMENTS_MIN]);
    }

    fn delete() -> KeyChange {
        KeyChange::Delete { key: "k".into() }
    }

    fn brief(part: Option<Part>) -> Option<(i64, usize, bool)> {
        part.map(|it| (it.revision, it.changes.len(), it.is_last))
    }

    #[test]
    fn a_revision_ends_with_the_next_one_or_with_its_response() {
        let mut assembler = Assembler::new(5, 2 * delete().bytes());
        let parts = [5, 6, 6, 6].map(|revision| brief(assembler.push(revision, delete()).unwrap()));
        assert_eq!(parts, [None, Some((5, 1, true)), None, Some((6, 2, false))]);
        assert_eq!([brief(assembler.end()), brief(assembler.end())], [Some((6, 1, true)), None]);
    }

    #[test]
    fn a_missing_or_repeated_revision_is_a_gap() {
        let mut assembler = Assembler::new(5, 1000);
        assert_eq!(assembler.push(6, delete()), Err(Gap { expected: 5, found: 6 }));
        assembler.push(5, delete()).unwrap();
        assert_eq!(assembler.push(7, delete()), Err(Gap { expected: 6, found: 7 }));
        assembler.end();
        assert_eq!(assembler.push(5, delete()), Err(Gap { expected: 6, found: 5 }));
    }
}
