//! Reads all segments at a start, and finishes what a crash has interrupted.
//!
//! `raft/log/files/mod.rs` lists what a crash can leave. Everything else is damage: a fault that
//! names the file.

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

/// Reads each record once. `found` are all segments in the order of their numbers.
pub(super) fn recover(directory: &LogDirectory, found: Vec<Segment>) -> Result<Recovered, Fault> {
    let mut left = without_replaced_log(directory, found)?;
    let Some(first) = left.front().map(Segment::header) else {
        let path = directory.path().display();
        return Err(damaged(format!("{path}: the files of the raft log are missing")));
    };
    let mut contents = Contents::after(first.base, first.hard_state);
    let mut next = first.number;
    let mut full = VecDeque::new();
    // A crash while old segments were removed may leave a first segment that the log cannot begin
    // with, because later records replace entries from before it. Then the log begins with the next
    // segment that it can begin with. The ones before that stay until the next truncation.
    let mut begins_later = false;
    while let Some(mut segment) = left.pop_front() {
        let header = *segment.header();
        if header.number != next {
            break;
        }
        if std::mem::take(&mut begins_later) {
            contents = Contents::after(header.base, header.hard_state);
        }
        if header.base != contents.terms.last() {
            return Err(segment.damaged(0, "it does not continue the file before it"));
        }
        let is_full = segment.read_all(&mut |offset, record| {
            begins_later |= contents.begins_behind(record);
            if begins_later { Ok(()) } else { contents.add(header.number, offset, record) }
        })?;
        if is_full {
            full.push_back(segment.closed());
            next += 1;
            continue;
        }
        if begins_later {
            return Err(segment.damaged(0, "it replaces entries from before the oldest file"));
        }
        segment.erase_torn_end()?;
        remove_prepared(directory, &segment, left)?;
        return Ok(Recovered { full, active: segment, contents });
    }
    let missing = directory.path_of(next);
    Err(damaged(format!("{}: this file of the raft log is missing", missing.display())))
}

/// Removes segments that are older than the newest one that resets the log.
fn without_replaced_log(
    directory: &LogDirectory,
    mut found: Vec<Segment>,
) -> Result<VecDeque<Segment>, Fault> {
    let first = found.iter().rposition(|segment| segment.header().resets).unwrap_or(0);
    for old in found.drain(..first) {
        directory.retire(&old)?;
    }
    Ok(found.into())
}

/// Removes the segment after `active`. It was created because `active` was nearly full, and it
/// must be empty: records go there only after `active` is marked as full.
fn remove_prepared(
    directory: &LogDirectory,
    active: &Segment,
    mut behind: VecDeque<Segment>,
) -> Result<(), Fault> {
    let Some(prepared) = behind.pop_front() else { return Ok(()) };
    if !behind.is_empty() || !prepared.is_empty()? {
        return Err(active.damaged(active.end(), "a record is damaged, and there are newer files"));
    }
    directory.remove(&prepared)
}

/// What is known of the entries on disk without reading them: their terms, and where they are.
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
    fn begins_behind(&self, record: &Record<'_>) -> bool {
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
