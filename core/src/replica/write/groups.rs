//! Divides committed entries into groups, and *decides* the entries of a group: it runs their
//! commands in the state machine, which yields their outcomes and their changes to the store. A
//! running member (`replica/step/job.rs`) and a restore (`replay.rs`) both use this code.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::command::LONG_WORK;
use metastore_domain::effects::Response;
use metastore_domain::kv::footprint::Footprint;
use metastore_domain::kv::tally::Tally;
use metastore_domain::machine::lookups;
use metastore_domain::{
    Command, Effects, Event, Fault, Machine, Mutation, Order, Overlay, Rejection,
};
use metastore_messages::failpoints::Limit;

use super::store_writer::{SharedWriter, StoreWriter};
use crate::raft::{Committed, Proposal, ProposalId, TraceContext, payload};
use crate::replica::status::{MemberStatus, Operation};
use crate::store::engine::{Pinned, Purpose};
use crate::store::read::prefetch::KEYS_MAX;
use crate::store::{Applied, Column, Cursor, Prefetched, Reads, Rows, Store};

/// The maximum number of entries that are decided and written together.
pub(crate) const GROUP_MAX: usize = 1000;
/// A group takes no further entry when its entries have this many bytes.
const GROUP_BYTES: usize = 8 << 20;
/// A group takes no further entry when its estimated work ([`Command::work`]) reaches this limit.
/// Expensive requests thus get their outcomes one by one, instead of all waiting for the last.
const GROUP_WORK: usize = 32 * LONG_WORK;
/// A group is written early when its changes exceed this multiple of
/// [`PartSizes::bytes`](crate::replica::PartSizes). The size of the entries does not bound the
/// changes, because a small entry may replace many versions.
const GROUP_PARTS: usize = 4;

/// A committed entry that is decoded.
#[derive(Debug)]
pub(crate) struct Decoded {
    pub(crate) position: Applied,
    /// `None` in the entry with which a leader begins its term.
    proposal: Option<Proposal>,
    /// The bytes of memory that the entry occupies.
    bytes: usize,
    /// The estimated work of the command ([`Command::work`]).
    pub(crate) work: usize,
}

impl TryFrom<Committed> for Decoded {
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

impl Decoded {
    pub(crate) fn has_command(&self, predicate: fn(&Command) -> bool) -> bool {
        self.proposal.as_ref().is_some_and(|proposal| predicate(&proposal.command))
    }

    fn needs_own_write(&self) -> bool {
        self.has_command(Command::needs_own_write)
    }
}

/// The results of deciding a group, apart from the rows, which go to the [`StoreWriter`].
#[derive(Default)]
pub(crate) struct Decisions {
    pub(crate) entries: Vec<Decided>,
    /// The ids of the no-ops. They are kept apart from `entries`, because a no-op that replaces an
    /// expired proposal has that proposal's id, and must not be taken for its outcome.
    pub(crate) no_ops: Vec<ProposalId>,
    pub(crate) events: Vec<Event>,
    /// The bytes of memory that the decided entries occupied.
    pub(crate) entry_bytes: usize,
    /// The change was too large for memory, so parts of it were written to the store in advance.
    pub(crate) is_spilled: bool,
    pub(crate) footprint: Footprint,
    /// The mutations that the replica may have to react to. Mutations of keys are left out, because
    /// they concern only the store.
    pub(crate) mutations: Vec<Mutation>,
}

/// An entry with its outcome, and the newest revision after it.
pub(crate) struct Decided {
    pub(crate) id: ProposalId,
    pub(crate) trace: Option<TraceContext>,
    pub(crate) result: Result<Response, Rejection>,
    pub(crate) revision: i64,
    pub(crate) tally: Tally,
}

impl Decisions {
    /// Adds the results of one entry. The rest of `effects` is freed at once, so that the next
    /// entry can reuse that memory while it is in the processor's cache.
    fn add(&mut self, id: ProposalId, trace: Option<TraceContext>, effects: Effects) {
        let Effects { mut outcome, revision, mutations, events, is_spilled, footprint, tally } =
            effects;
        if let Ok(response) = &mut outcome {
            response.detach_keys();
        }
        self.entries.push(Decided { id, trace, result: outcome, revision, tally });
        self.events.extend(events);
        if is_spilled {
            // An entry that spills is alone in its group, so this overwrites no other footprint.
            self.is_spilled = true;
            self.footprint = footprint;
        }
        self.mutations.extend(mutations.into_iter().filter(|it| !it.is_key_data()));
    }
}

/// Lists the rows that the group will look up by key, so that they can be read in advance. This
/// function does not read them.
pub(crate) fn rows_of(group: &[Decoded]) -> Prefetched {
    let mut keys = Vec::with_capacity(group.len());
    for proposal in group.iter().filter_map(|entry| entry.proposal.as_ref()) {
        lookups::keys(&proposal.command, &mut |key| {
            if keys.len() < KEYS_MAX {
                keys.push(key.clone());
            }
        });
    }
    Prefetched::of(keys)
}

/// Committed entries that wait to be applied.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The oldest entries: those that were decoded for a group, and put back.
    decoded: VecDeque<Decoded>,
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
    pub(crate) fn next_group(&mut self, entries_max: usize) -> Result<Vec<Decoded>, Fault> {
        let mut group = Vec::with_capacity(self.len().min(entries_max));
        let mut bytes = 0;
        let mut work = 0;
        // A test may lower the limit.
        while group.len() < Limit::JobEntries.or(entries_max)
            && bytes < GROUP_BYTES
            && work < GROUP_WORK
        {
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
    /// [`decide`] has not consumed.
    pub(crate) fn put_back(&mut self, remaining: impl DoubleEndedIterator<Item = Decoded>) {
        for entry in remaining.rev() {
            self.bytes += entry.bytes;
            self.decoded.push_front(entry);
        }
    }

    fn pop(&mut self) -> Result<Option<Decoded>, Fault> {
        let entry = match self.decoded.pop_front() {
            Some(decoded) => Some(decoded),
            None => self.entries.pop_front().map(Decoded::try_from).transpose()?,
        };
        self.bytes -= entry.as_ref().map_or(0, |entry| entry.bytes);
        debug_assert!(!self.is_empty() || self.bytes == 0, "I7: an empty backlog counts bytes");
        Ok(entry)
    }
}

fn memory_bytes(entry: &Committed) -> usize {
    size_of::<Committed>() + entry.payload.len()
}

/// Checks a group that is to follow the entry `applied`.
fn assert_group(group: &[Decoded], applied: Applied) {
    debug_assert!(group.len() <= GROUP_MAX, "I7: a group exceeds its bound");
    debug_assert!(
        group.iter().zip(applied.index + 1..).all(|(entry, due)| entry.position.index == due),
        "I3: an entry is skipped, repeated or applied out of order"
    );
    debug_assert!(
        group.len() == 1 || !group.iter().any(Decoded::needs_own_write),
        "I3: an entry that requires its own write shares a group"
    );
}

/// Checks the effects of an entry that was decided at the revision `before`.
fn assert_effects(effects: &Effects, before: i64) {
    let added = effects.revision - before;
    debug_assert!(matches!(added, 0 | 1), "I3: an entry changes the revision by {added}");
    debug_assert!(effects.outcome.is_ok() || added == 0, "I5: a rejected command changes keys");
}

/// Runs the commands of the `remaining` entries in order, each on the state that the previous
/// entries have produced. Passes the changes to `writer`, and advances `applied`.
///
/// It stops early when the changes are large enough for one write. The entries that it has not
/// decided then stay in `remaining`.
pub(crate) fn decide(
    store: &Store,
    machine: &mut Machine,
    writer: &mut StoreWriter,
    applied: &mut Applied,
    remaining: &mut std::vec::IntoIter<Decoded>,
    prefetched: &Prefetched,
) -> Result<Decisions, Fault> {
    assert_group(remaining.as_slice(), *applied);
    let status = Arc::clone(&writer.status);
    let newest = &ReportedReads { reads: store.engine().newest(), status: &status };
    prefetched.complete(newest)?;
    let rows = Rows::counted(newest, store.counts(), newest).with_prefetched(prefetched);
    let needs_own_write = remaining.as_slice().first().is_some_and(Decoded::needs_own_write);
    let sizes = writer.sizes;
    let shared = SharedWriter { writer: RefCell::new(writer) };
    let mut pending = Overlay::new(&rows).with_values_apart(sizes.apart_bytes);
    if needs_own_write {
        pending = pending.with_spill(&shared);
    }

    let entries = Vec::with_capacity(remaining.len());
    let events = Vec::with_capacity(remaining.len());
    let mut decisions = Decisions { entries, events, ..Decisions::default() };
    let mut change_bytes = 0;
    for Decoded { position, proposal, bytes: entry_bytes, .. } in remaining.by_ref() {
        decisions.entry_bytes += entry_bytes;
        let revision_before = machine.revision;
        if let Some(Proposal { id, proposed_at, trace, caller, command }) = proposal {
            let is_no_op = command.is_no_op();
            let effects = machine.apply(&mut pending, proposed_at, &caller, command)?;
            assert_effects(&effects, revision_before);
            for mutation in &effects.mutations {
                shared.writer.borrow_mut().add(mutation)?;
                change_bytes += mutation.weight();
            }
            if is_no_op {
                decisions.no_ops.push(id);
            } else {
                decisions.add(id, trace, effects);
            }
        }
        *applied = position;
        shared.writer.borrow_mut().entry_ended(position.index, revision_before, machine.revision);
        if change_bytes > GROUP_PARTS * sizes.bytes {
            break;
        }
    }
    Ok(decisions)
}

/// This many steps of a cursor count as one disk call.
const STEPS_PER_CALL: u32 = 64;

/// Passes reads on to `reads`, and records the start of each one in the member's status. Otherwise
/// a job that reads many rows would look like one disk call that hangs.
pub(super) struct ReportedReads<'r> {
    pub(super) reads: &'r dyn Reads,
    pub(super) status: &'r MemberStatus,
}

impl ReportedReads<'_> {
    fn begin_call(&self) -> &dyn Reads {
        self.status.enter_apply(Operation::StoreRead);
        self.reads
    }
}

impl Reads for ReportedReads<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.begin_call().get(column, key)
    }

    fn get_pinned(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, Fault> {
        self.begin_call().get_pinned(column, key)
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        self.begin_call().get_many(column, keys)
    }

    fn get_many_pinned(
        &self,
        column: Column,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<Pinned<'_>>>, Fault> {
        self.begin_call().get_many_pinned(column, keys)
    }

    fn read_ahead(&self, values: &[&[u8]], purpose: Purpose) {
        self.reads.read_ahead(values, purpose);
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let cursor = self.begin_call().cursor_in(order, column, from, to)?;
        Ok(Box::new(ReportedCursor { cursor, status: self.status, steps: 0 }))
    }
}

struct ReportedCursor<'r> {
    cursor: Box<dyn Cursor + 'r>,
    status: &'r MemberStatus,
    steps: u32,
}

impl Cursor for ReportedCursor<'_> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.cursor.row()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        self.steps = (self.steps + 1) % STEPS_PER_CALL;
        if self.steps == 0 {
            self.status.enter_apply(Operation::StoreRead);
        }
        self.cursor.advance()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.status.enter_apply(Operation::StoreRead);
        self.cursor.seek(key)
    }
}
