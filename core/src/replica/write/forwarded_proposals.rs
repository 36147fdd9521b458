//! Queues the proposals that other members have forwarded to this member as their leader. It
//! accepts the proposals of each member once and in order; `proposals.rs` describes the protocol.

use std::collections::BTreeMap;

use metastore_messages::peer::{Forwarded, Sequence};

use super::proposals::try_admit;
use crate::raft::{EntryData, payload};

/// Proposals that other members have sent to this one as the leader of a term.
#[derive(Debug, Default)]
pub(crate) struct ForwardedProposals {
    term: u64,
    /// By member id.
    accepted: BTreeMap<u64, Accepted>,
    waiting: Vec<Forwarded>,
}

/// The highest proposal number that was accepted from a member. `boot` identifies one start of that
/// member's process, and the numbers begin again after a restart.
#[derive(Debug, Default)]
struct Accepted {
    boot: u64,
    number: u64,
}

impl ForwardedProposals {
    /// The number of forwarded proposals that wait to be appended to the log.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Queues the proposals that were sent for `term`, in which this member leads. Ignores
    /// duplicates, and proposals that follow a gap in the sequence numbers.
    pub(crate) fn add(&mut self, sender: u64, boot: u64, sent: Vec<Forwarded>, term: u64) {
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        let accepted = self.accepted.entry(sender).or_default();
        if accepted.boot != boot {
            *accepted = Accepted { boot, number: 0 };
        }
        for proposal in sent {
            if proposal.term == self.term && proposal.number == accepted.number + 1 {
                accepted.number = proposal.number;
                self.waiting.push(proposal);
            }
        }
    }

    /// Returns the first proposal up to `newest` that has not arrived from `sender`. Call
    /// [`Self::add`] for the same packet first, so that the term and the sender's boot are current.
    pub(crate) fn missing(&self, sender: u64, newest: Sequence) -> Option<Sequence> {
        let accepted = self.accepted.get(&sender)?.number;
        let is_missing = newest.term == self.term && accepted < newest.number;
        is_missing.then_some(Sequence { term: self.term, number: accepted + 1 })
    }

    /// Takes the waiting proposals for the log of `term`, with at most one membership change, as in
    /// `OwnProposals::take_waiting`. Proposals that arrived for another term are dropped, and
    /// their members send them again.
    pub(crate) fn take(&mut self, term: u64, may_change: &mut bool) -> Vec<Forwarded> {
        let all = std::mem::take(&mut self.waiting);
        if self.term != term {
            return Vec::new();
        }
        let (taken, held) =
            all.into_iter().partition(|it| try_admit(it.changes_members, may_change));
        self.waiting = held;
        taken
    }

    /// Takes proposals back, because the log has no space for them now.
    pub(crate) fn put_back(&mut self, mut waiting: Vec<Forwarded>) {
        waiting.append(&mut self.waiting);
        self.waiting = waiting;
    }
}

/// Builds the log entry for a forwarded proposal. The entry is a no-op if the proposal has expired
/// by `now_ms` on the leader's clock.
pub(crate) fn entry_of(proposal: &Forwarded, now_ms: i64) -> EntryData {
    let Forwarded { changes_members, expires_at, .. } = *proposal;
    let data = EntryData { changes_members, payload: proposal.payload.clone() };
    if expires_at.is_some_and(|at| at <= now_ms) { payload::no_op_for(&data) } else { data }
}
