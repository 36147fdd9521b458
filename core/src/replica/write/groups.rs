//! *Decides* a group of committed entries: runs their commands in the state machine, which yields
//! their outcomes and their changes to the store. `backlog.rs` forms the groups. A running member
//! (`replica/step/job.rs`) and a restore (`replay.rs`) both use this code.
//!
//! "I3", "I5" and "I7" in the assertions are invariants of ARCHITECTURE.md.

use std::cell::RefCell;
use std::sync::Arc;

use metastore_domain::effects::Response;
use metastore_domain::kv::footprint::Footprint;
use metastore_domain::kv::tally::Tally;
use metastore_domain::machine::lookups;
use metastore_domain::{Effects, Event, Fault, Machine, Mutation, Overlay, Rejection};

use super::backlog::{BacklogEntry, GROUP_MAX};
use super::reported_reads::ReportedReads;
use super::store_writer::{SharedWriter, StoreWriter};
use crate::raft::{Proposal, ProposalId, TraceContext};
use crate::store::read::prefetch::KEYS_MAX;
use crate::store::{Applied, Prefetched, Rows, Store};

/// A large change is written in parts of [`part_bytes`](crate::replica::WriteSizes::part_bytes). A
/// group is written early when its changes exceed this many such parts. The size of the entries
/// does not bound the changes, because a small entry may replace many versions.
const GROUP_PARTS: usize = 4;

/// The results of deciding a group, apart from the rows, which go to the [`StoreWriter`].
#[derive(Default)]
pub(crate) struct Decisions {
    pub(crate) entries: Vec<EntryOutcome>,
    /// The ids of the no-ops. They are kept apart from `entries`, because a no-op that replaces an
    /// expired proposal has that proposal's id, and must not be taken for its outcome.
    pub(crate) no_ops: Vec<ProposalId>,
    pub(crate) events: Vec<Event>,
    /// The bytes of memory that the decided entries occupied.
    pub(crate) entry_bytes: usize,
    /// The change was too large for memory, so parts of it were written to the store in advance.
    pub(crate) is_spilled: bool,
    /// The ranges of keys that a spilled change has touched. Otherwise it is empty.
    pub(crate) footprint: Footprint,
    /// The mutations that the replica may have to react to. Mutations of keys are left out, because
    /// they concern only the store.
    pub(crate) mutations: Vec<Mutation>,
}

/// The outcome of one entry, and the newest revision after it.
pub(crate) struct EntryOutcome {
    pub(crate) id: ProposalId,
    pub(crate) trace: Option<TraceContext>,
    pub(crate) result: Result<Response, Rejection>,
    pub(crate) revision: i64,
    /// The numbers of the command's operations, for the metrics.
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
        self.entries.push(EntryOutcome { id, trace, result: outcome, revision, tally });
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
pub(crate) fn plan_prefetch(group: &[BacklogEntry]) -> Prefetched {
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

/// Checks a group that is to follow the entry `applied`.
fn assert_group(group: &[BacklogEntry], applied: Applied) {
    debug_assert!(group.len() <= GROUP_MAX, "I7: a group exceeds its bound");
    debug_assert!(
        group.iter().zip(applied.index + 1..).all(|(entry, due)| entry.position.index == due),
        "I3: an entry is skipped, repeated or applied out of order"
    );
    debug_assert!(
        group.len() == 1 || !group.iter().any(BacklogEntry::needs_own_write),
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
    remaining: &mut std::vec::IntoIter<BacklogEntry>,
    prefetched: &Prefetched,
) -> Result<Decisions, Fault> {
    assert_group(remaining.as_slice(), *applied);

    // This is the thread that writes, so it reads the newest rows, and needs no snapshot.
    let status = Arc::clone(&writer.status);
    let newest = &ReportedReads { reads: store.engine().newest(), status: &status };
    prefetched.complete(newest)?;
    let rows = Rows::counted(newest, store.counts(), newest).with_prefetched(prefetched);

    // The overlay shows each command the changes of the previous ones, which are not written yet.
    // An entry that is alone in its group may spill through the overlay, so the overlay and the
    // loop below share the writer.
    let needs_own_write = remaining.as_slice().first().is_some_and(BacklogEntry::needs_own_write);
    let sizes = writer.sizes;
    let shared = SharedWriter { writer: RefCell::new(writer), prefetched };
    let mut overlay = Overlay::new(&rows).with_values_apart(sizes.apart_bytes);
    if needs_own_write {
        overlay = overlay.with_spill(&shared);
    }

    let entries = Vec::with_capacity(remaining.len());
    let events = Vec::with_capacity(remaining.len());
    let mut decisions = Decisions { entries, events, ..Decisions::default() };
    let mut change_bytes = 0;
    for BacklogEntry { position, proposal, bytes: entry_bytes, .. } in remaining.by_ref() {
        decisions.entry_bytes += entry_bytes;
        let revision_before = machine.revision;
        if let Some(Proposal { id, proposed_at, trace, caller, command }) = proposal {
            let is_no_op = command.is_no_op();
            let effects = machine.apply(&mut overlay, proposed_at, &caller, command)?;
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
        if change_bytes > GROUP_PARTS * sizes.part_bytes {
            break;
        }
    }
    Ok(decisions)
}
