//! Queues the committed entries that wait to be applied, and divides them into *groups*. The
//! entries of a group are run together (`groups.rs`), and share one write to the store.

use std::collections::VecDeque;

use metastore_domain::command::LONG_WORK;
use metastore_domain::{Command, Fault};
use metastore_messages::failpoints::Limit;

use crate::raft::{Committed, Proposal, payload};
use crate::store::Applied;

/// The maximum number of entries in a group.
pub(crate) const GROUP_MAX: usize = 1000;
/// A group takes no further entry when its entries have this many bytes.
const GROUP_BYTES: usize = 8 << 20;
/// A group takes no further entry when its estimated work ([`Command::work`]) reaches this limit.
/// Expensive requests thus get their outcomes one by one, instead of all waiting for the last.
const GROUP_WORK: usize = 32 * LONG_WORK;

/// A committed entry whose command is decoded, but has not run yet.
#[derive(Debug)]
pub(crate) struct BacklogEntry {
    pub(crate) position: Applied,
    /// `None` in the entry with which a leader begins its term.
    pub(super) proposal: Option<Proposal>,
    /// The bytes of memory that the entry occupies.
    pub(super) bytes: usize,
    /// The estimated work of the command ([`Command::work`]).
    pub(crate) work: usize,
}

impl TryFrom<Committed> for BacklogEntry {
    type Error = Fault;

    fn try_from(entry: Committed) -> Result<Self, Fault> {
        let position = Applied { index: entry.index, term: entry.term };
        let is_empty = entry.payload.is_empty();
        let bytes = memory_bytes(&entry);
        let proposal = if is_empty { None } else { Some(payload::decode(entry.payload)?) };
        let work = proposal.as_ref().map_or(0, |proposal| proposal.command.work());
        Ok(Self { position, proposal, bytes, work })
    }
}

impl BacklogEntry {
    pub(crate) fn has_command(&self, predicate: fn(&Command) -> bool) -> bool {
        self.proposal.as_ref().is_some_and(|proposal| predicate(&proposal.command))
    }

    pub(super) fn needs_own_write(&self) -> bool {
        self.has_command(Command::needs_own_write)
    }
}

/// Committed entries that wait to be applied.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The oldest entries: those that were decoded for a group, and put back.
    decoded: VecDeque<BacklogEntry>,
    entries: VecDeque<Committed>,
    /// The bytes of memory that `decoded` and `entries` occupy.
    bytes: usize,
}

impl Backlog {
    pub(crate) fn extend(&mut self, entries: Vec<Committed>) {
        self.bytes += entries.iter().map(memory_bytes).sum::<usize>();
        self.entries.extend(entries);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[cfg(debug_assertions)]
    pub(crate) fn last_index(&self) -> Option<u64> {
        let decoded = self.decoded.back().map(|entry| entry.position.index);
        self.entries.back().map(|entry| entry.index).or(decoded)
    }

    pub(crate) fn len(&self) -> usize {
        self.decoded.len() + self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes and decodes the next group, which has at most `entries_max` entries. An entry that
    /// needs a write batch of its own forms a group by itself.
    pub(crate) fn next_group(&mut self, entries_max: usize) -> Result<Vec<BacklogEntry>, Fault> {
        let mut group = Vec::with_capacity(self.len().min(entries_max));
        let mut bytes = 0;
        let mut work = 0;
        // A test may lower the limit.
        let entries_max = Limit::JobEntries.or(entries_max);
        while group.len() < entries_max && bytes < GROUP_BYTES && work < GROUP_WORK {
            let Some(entry) = self.pop()? else { break };
            if entry.needs_own_write() {
                if group.is_empty() {
                    return Ok(vec![entry]);
                }
                self.put_back([entry].into_iter());
                break;
            }
            bytes += entry.bytes;
            work += entry.work;
            group.push(entry);
        }
        Ok(group)
    }

    /// Returns entries to the front of the backlog: a whole group, or the entries of a group that
    /// [`decide`](super::groups::decide) has not consumed.
    pub(crate) fn put_back(&mut self, remaining: impl DoubleEndedIterator<Item = BacklogEntry>) {
        for entry in remaining.rev() {
            self.bytes += entry.bytes;
            self.decoded.push_front(entry);
        }
    }

    fn pop(&mut self) -> Result<Option<BacklogEntry>, Fault> {
        let entry = match self.decoded.pop_front() {
            Some(decoded) => Some(decoded),
            None => self.entries.pop_front().map(BacklogEntry::try_from).transpose()?,
        };
        self.bytes -= entry.as_ref().map_or(0, |entry| entry.bytes);
        // I7 is the invariant "Bounded" in ARCHITECTURE.md.
        debug_assert!(!self.is_empty() || self.bytes == 0, "I7: an empty backlog counts bytes");
        Ok(entry)
    }
}

fn memory_bytes(entry: &Committed) -> usize {
    size_of::<Committed>() + entry.payload.len()
}
