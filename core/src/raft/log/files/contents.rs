//! What is known of the entries on disk without reading them: their terms, and where they are.

use super::record::Record;
use super::sparse_index::{IndexPoint, SparseIndex};
use crate::raft::log::interface::{HardState, LogEntry};
use crate::raft::log::terms::{LogPosition, Terms};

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
    pub(super) fn begins_behind(&self, record: &Record<'_>) -> bool {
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
            let (base, last) = (self.terms.base().index, self.terms.last().index);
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
