//! Reads all segments (the files of the raft log) at startup, and completes any operation that a
//! crash has interrupted.
//!
//! `raft/log/files/mod.rs` lists the states that a crash can leave. Any other state is damage, and
//! is reported as a fault that names the file.

use std::collections::VecDeque;

use metastore_domain::Fault;

use super::directory::LogDirectory;
use super::record::Record;
use super::segment::Segment;
use super::sparse_index::{IndexPoint, SparseIndex};
use crate::disk::faults::damaged;
use crate::raft::log::interface::{HardState, LogEntry};
use crate::raft::log::terms::{LogPosition, Terms};

/// A log that was read.
#[derive(Debug)]
pub(super) struct Recovered {
    /// Segments that are full, oldest first.
    pub full: VecDeque<Segment>,
    pub active: Segment,
    pub contents: Contents,
}

struct ReadSegment {
    /// Whether the segment is marked as full, so that the log continues in the next segment.
    is_full: bool,
    outcome: RecordsOutcome,
}

/// What became of the records of a segment.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordsOutcome {
    Added,
    /// A record replaces entries that precede the first segment, which a crash during the removal
    /// of old segments can cause. That record and the rest of its segment were skipped, and the log
    /// starts afresh with the next segment. The skipped segments stay on disk until the next
    /// truncation.
    Skipped,
}

/// Reads and verifies every record. `found` contains all segments, in the order of their numbers.
pub(super) fn recover(directory: &LogDirectory, found: Vec<Segment>) -> Result<Recovered, Fault> {
    let mut remaining = retire_segments_before_reset(directory, found)?;
    let Some(first) = remaining.front().map(Segment::header) else {
        let path = directory.path().display();
        return Err(damaged(format!("{path}: the files of the raft log are missing")));
    };
    let mut contents = Contents::after(first.base, first.hard_state);
    let mut next_number = first.number;
    let mut full = VecDeque::new();
    let mut previous_outcome = RecordsOutcome::Added;
    while let Some(mut segment) = remaining.pop_front() {
        let header = *segment.header();
        if header.number != next_number {
            return Err(missing_segment(directory, next_number));
        }
        if previous_outcome == RecordsOutcome::Skipped {
            contents = Contents::after(header.base, header.hard_state);
        }
        if header.base != contents.terms.last() {
            return Err(segment.damaged(0, "it does not continue the file before it"));
        }
        let ReadSegment { is_full, outcome } = read_segment(&mut segment, &mut contents)?;
        if is_full {
            previous_outcome = outcome;
            full.push_back(segment.closed());
            next_number += 1;
            continue;
        }
        if outcome == RecordsOutcome::Skipped {
            return Err(segment.damaged(0, "it replaces entries from before the oldest file"));
        }
        segment.erase_torn_end()?;
        remove_unused_successor(directory, &segment, remaining)?;
        return Ok(Recovered { full, active: segment, contents });
    }
    // The last segment that was read is marked as full, so its successor must exist.
    Err(missing_segment(directory, next_number))
}

fn missing_segment(directory: &LogDirectory, number: u64) -> Fault {
    let path = directory.path_of(number);
    damaged(format!("{}: this file of the raft log is missing", path.display()))
}

/// Reads all records of `segment`, and adds them to `contents` unless they must be skipped.
fn read_segment(segment: &mut Segment, contents: &mut Contents) -> Result<ReadSegment, Fault> {
    let number = segment.header().number;
    let mut outcome = RecordsOutcome::Added;
    let is_full = segment.read_all(&mut |offset, record| {
        if contents.replaces_truncated_entries(record) {
            outcome = RecordsOutcome::Skipped;
        }
        match outcome {
            RecordsOutcome::Added => contents.add(number, offset, record),
            RecordsOutcome::Skipped => Ok(()),
        }
    })?;
    Ok(ReadSegment { is_full, outcome })
}

/// Retires the segments that precede the newest reset of the log, and returns the other segments.
/// The log is reset when a snapshot is installed.
fn retire_segments_before_reset(
    directory: &LogDirectory,
    mut found: Vec<Segment>,
) -> Result<VecDeque<Segment>, Fault> {
    let newest_reset = found.iter().rposition(|segment| segment.header().resets).unwrap_or(0);
    for old in found.drain(..newest_reset) {
        directory.retire(&old)?;
    }
    Ok(found.into())
}

/// Removes the segment that an interrupted switch to a new file has created after `active`, if
/// there is one. That segment must be empty, because records are written to it only after `active`
/// is marked as full. Anything else in `newer` is damage.
fn remove_unused_successor(
    directory: &LogDirectory,
    active: &Segment,
    mut newer: VecDeque<Segment>,
) -> Result<(), Fault> {
    let Some(successor) = newer.pop_front() else { return Ok(()) };
    if !newer.is_empty() || !successor.is_empty()? {
        return Err(active.damaged(active.end(), "a record is damaged, and there are newer files"));
    }
    directory.remove(&successor)
}

/// The in-memory summary of the log: its hard state, and the terms and positions of its entries.
#[derive(Debug)]
pub(super) struct Contents {
    pub hard_state: HardState,
    pub terms: Terms,
    pub index: SparseIndex,
}

impl Contents {
    /// An empty log, whose first entry will follow `base`.
    pub(super) fn after(base: LogPosition, hard_state: HardState) -> Self {
        Self { hard_state, terms: Terms::after(base), index: SparseIndex::default() }
    }

    /// Whether the record's first entry is at or before the base of the log. Such a record replaces
    /// entries that were truncated.
    fn replaces_truncated_entries(&self, record: &Record<'_>) -> bool {
        record.entries.first().is_some_and(|entry| entry.index <= self.terms.base().index)
    }

    /// Adds a record that is in `segment` at `offset`. Refuses one that leaves a gap.
    pub(super) fn add(
        &mut self,
        segment: u64,
        offset: u64,
        record: &Record<'_>,
    ) -> Result<(), String> {
        if let Some(&LogEntry { index, .. }) = record.entries.first() {
            let base = self.terms.base().index;
            let last = self.terms.last().index;
            if index <= base || index > last + 1 {
                return Err(format!(
                    "entry {index} does not fit to a log that begins behind entry {base} and ends \
                     with entry {last}"
                ));
            }
            let point = IndexPoint { entry: index, segment, offset };
            self.index.add(point, record.entries.len(), record.plain_length() as u64);
        }
        for LogEntry { index, term, .. } in record.entries.iter() {
            self.terms.append(LogPosition { index: *index, term: *term });
        }
        self.hard_state = record.hard_state;
        Ok(())
    }
}
