//! The part of [`Driver`] that reads and truncates the log outside of an iteration.
//!
//! A failed read of the disk looks like an empty result to the raft library. Each read is therefore
//! followed by `take_read_fault`, which returns the error.

use std::collections::BTreeSet;
use std::ops::Range;

use metastore_domain::Fault;
use raft::GetEntriesContext;

use super::driver::{Committed, Driver, READY_BYTES_MAX, to_committed};
use crate::disk::faults::damaged;

impl Driver {
    /// On the leader: returns the members that have needed truncated entries since the last call.
    /// These members need a snapshot.
    pub fn take_behind(&mut self) -> BTreeSet<u64> {
        self.node.mut_store().take_behind()
    }

    /// Removes entries up to `index` from the log; their changes must be durable in the store. Up
    /// to `keep` of the newest of these entries are retained for lagging followers, but only those
    /// that are cached in memory.
    pub fn truncate(&mut self, index: u64, keep: u64) -> Result<(), Fault> {
        debug_assert!(index <= self.raft_status().commit, "I4: an uncommitted entry is truncated");
        self.node.mut_store().truncate(index, keep)
    }

    /// Returns entries from `index` on. Despite their type, they need not be committed. The result
    /// is limited to about 16 MiB, but contains at least one entry if any exists.
    pub fn entries_from(&mut self, index: u64) -> Result<Vec<Committed>, Fault> {
        let log = &self.node.raft.raft_log;
        let entries = log.entries(index, READY_BYTES_MAX, GetEntriesContext::empty(false));
        self.node.mut_store().take_read_fault()?;
        let entries =
            entries.map_err(|error| damaged(format!("entry {index} of the raft log: {error}")))?;
        entries.into_iter().map(to_committed).collect()
    }

    /// Returns the term of the entry before `indexes`, and the first entries of that range: at
    /// least one entry, and otherwise at most `bytes_max` bytes. The log must contain the whole
    /// range. The driver remains usable after an error.
    pub fn read(
        &mut self,
        indexes: Range<u64>,
        bytes_max: u64,
    ) -> Result<(u64, Vec<Committed>), Fault> {
        let log = &self.node.raft.raft_log;
        let Range { start, end } = indexes;
        let entries = log.slice(start, end, bytes_max, GetEntriesContext::empty(false));
        let term_and_entries = entries.and_then(|entries| Ok((log.term(start - 1)?, entries)));
        self.node.mut_store().take_read_fault()?;
        let (term, entries) = term_and_entries
            .map_err(|error| damaged(format!("entry {start} of the raft log: {error}")))?;
        Ok((term, entries.into_iter().map(to_committed).collect::<Result<_, _>>()?))
    }

    /// The newest entry that was known to be committed when the log was opened. A restart applies
    /// all entries up to it before it serves clients. To be called before the first iteration.
    pub fn committed_at_open(&self) -> u64 {
        self.node.store().hard_state.commit
    }
}
