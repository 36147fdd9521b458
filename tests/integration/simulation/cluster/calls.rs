//! No proposal outlives its call: its member does not send it after the call has ended, and no
//! leader appends it after the bound. A checker of linearizability accepts both, because it lets a
//! write without a response take effect at any later time.

use std::collections::{BTreeMap, BTreeSet};

use metastore_core::raft::{EntryData, ProposalId, payload};
use metastore_core::replica::write::proposer::{THREADS_MAX, thread_of};
use metastore_core::replica::{CallTimes, Input, Outcome};
use metastore_messages::peer::Packet;

use super::world::Cluster;
use crate::finding::{Verdict, require};
use crate::rng::Rng;
use crate::run::Plan;

const REQUEST_TIMEOUT_MS: i64 = 7000;
/// How long after the end of its call a proposal may be appended, if the call was cancelled or its
/// member has crashed. After a timeout or a deadline the bound is 0.
const CANCELLED_BOUND_MS: i64 = 6500;

/// The boot id of the proposer, and the counter.
type Key = (u64, u64);

pub(super) struct Calls {
    rng: Rng,
    open: BTreeMap<Key, Open>,
    ended: BTreeMap<Key, Ended>,
    /// Term and index of the entries that any log has had.
    appended: BTreeSet<(u64, u64)>,
}

/// The times are on the clock of the member at `slot`.
struct Open {
    slot: usize,
    times: CallTimes,
    cancelled_ms: i64,
}

#[derive(Clone, Copy)]
struct Ended {
    at_ms: i64,
    bound_ms: i64,
    /// If the proposal was applied: the term that its member had applied by then. A deposed leader
    /// may still append a copy, but no new entry of an earlier term can ever be committed.
    applied_term: u64,
}

impl Calls {
    pub(super) fn new(seed: u64) -> Self {
        let (open, ended, appended) = Default::default();
        Self { rng: Rng::new(!seed), open, ended, appended }
    }

    /// A call has its outcome, at a member that has applied an entry of `term`.
    pub(super) fn completed(&mut self, key: Key, outcome: &Outcome, term: u64, now_ms: i64) {
        self.open.remove(&key);
        let applied_term = if matches!(outcome, Outcome::Decided { .. }) { term } else { 0 };
        self.ended.entry(key).or_insert(Ended { at_ms: now_ms, bound_ms: 0, applied_term });
    }
}

impl Cluster {
    /// A client calls the member at `slot`. Some clients have a deadline, and some cancel the call.
    /// Returns what the replica is told.
    pub(super) fn begin_call(&mut self, slot: usize, id: ProposalId) -> CallTimes {
        let rng = &mut self.calls.rng;
        let now_ms = self.nodes[slot].clock(self.now_ms);
        let [deadline_ms, cancelled_ms] = [15, 10].map(|percent| {
            let is_set = self.has_faults && rng.percent(percent);
            if is_set { now_ms + rng.between(1, 2000) } else { i64::MAX }
        });
        let times = CallTimes { proposed_ms: now_ms, deadline_ms };
        self.calls.open.insert((id.boot, id.counter), Open { slot, times, cancelled_ms });
        match self.plan {
            Plan::KeepEndedProposals => CallTimes::without_deadline(i64::MAX),
            _ => times,
        }
    }

    /// Ends the calls whose time has come, as `core/src/api/worker/` does.
    pub(super) fn end_calls(&mut self) {
        let Self { calls: Calls { open, ended, .. }, nodes, now_ms, plan, .. } = self;
        open.retain(|&(boot, counter), call| {
            let node = &nodes[call.slot];
            let member = node.member.as_ref().filter(|member| member.boot == boot);
            let progress_ms = member.and_then(|member| member.status.large_change_at());
            let since_ms = call.times.proposed_ms.max(progress_ms.unwrap_or(0));
            let bound_ms = match node.clock(*now_ms) {
                clock if clock >= call.times.deadline_ms.min(since_ms + REQUEST_TIMEOUT_MS) => 0,
                clock if clock >= call.cancelled_ms || member.is_none() => CANCELLED_BOUND_MS,
                _ => return true,
            };
            // Without the member, its last progress is not known.
            let bound_ms = if member.is_some() { bound_ms } else { CANCELLED_BOUND_MS };
            ended.insert((boot, counter), Ended { at_ms: *now_ms, bound_ms, applied_term: 0 });
            // Only the replica itself ends its own proposals.
            if member.is_some() && thread_of(counter) == 0 && *plan != Plan::KeepEndedProposals {
                node.give(Input::Withdraw { counter });
            }
            false
        });
    }

    /// The member at `slot` sends this packet.
    pub(super) fn check_sent(&mut self, slot: usize, packet: &Packet) -> Verdict {
        for sent in &packet.forwarded {
            let data =
                EntryData { changes_members: sent.changes_members, payload: sent.payload.clone() };
            let Some(key) = key_of(&data) else { continue };
            let has_ended = self.calls.ended.contains_key(&key);
            require(!has_ended, || format!("proposal {key:?} is sent after its call has ended"))?;
            if thread_of(key.1) == THREADS_MAX {
                let times = CallTimes::without_deadline(self.nodes[slot].clock(self.now_ms));
                self.calls.open.entry(key).or_insert(Open { slot, times, cancelled_ms: i64::MAX });
            }
        }
        Ok(())
    }

    /// Checks the entries that the member at `slot` is the first to append.
    pub(super) fn check_appended(&mut self, slot: usize) -> Verdict {
        let entries = std::mem::take(&mut *self.nodes[slot].machine.appended.lock());
        // The bound requires clocks of the same rate.
        for entry in entries.into_iter().filter(|_| self.speeds.0 == self.speeds.1) {
            if !self.calls.appended.insert((entry.term, entry.index)) || entry.data.is_empty() {
                continue;
            }
            let key = key_of(&EntryData { changes_members: entry.kind != 0, payload: entry.data });
            let Some(ended) = key.and_then(|key| self.calls.ended.get(&key)) else { continue };
            let late_ms = self.now_ms - ended.at_ms;
            require(late_ms < ended.bound_ms || entry.term < ended.applied_term, || {
                format!("proposal {key:?} is appended {late_ms} ms after its call has ended")
            })?;
        }
        Ok(())
    }
}

/// `None` for a no-op.
fn key_of(data: &EntryData) -> Option<Key> {
    let proposal = payload::decode_entry(data).unwrap();
    (!proposal.command.is_no_op()).then_some((proposal.id.boot, proposal.id.counter))
}
