//! Tracks this member's proposals until they are applied. A follower forwards them to its leader,
//! whose side is in `forwarded_proposals.rs`.
//!
//! **A proposal is applied at most once, even if its leader dies.** The terms in a log never
//! decrease. So once a member applies an entry of a later term, any unapplied proposal that it gave
//! to an earlier leader can never be committed, and the member may send it to the new leader. Until
//! then, the proposal may still be committed, and must not be sent to another leader.
//!
//! A member numbers its proposals within each term. A leader accepts them only in the term for
//! which they were sent, each once and without gaps: after a lost proposal it ignores the later
//! ones. The member therefore sends all unapplied proposals again after a reconnect, and when its
//! known leader changes. A proposal may also get lost on a connection that stays open. So a member
//! whose proposals are overdue tells the leader its newest number, and the leader asks for the
//! proposals that it lacks.
//!
//! **A proposal expires when the client's call ends.** Its member then sends a no-op with the same
//! id in its place, so that the numbers have no gap. A copy that is already on its way carries an
//! expiry time (`deadline.rs`), after which the leader appends that no-op instead.

use std::collections::{BTreeSet, VecDeque};

use metastore_messages::peer::{Forwarded, Sequence};

use super::proposer::is_internal;
use crate::raft::{EntryData, payload};
use crate::replica::deadline::{CallTimes, LeaderClock, Timeout};

/// A proposal of this member.
#[derive(Debug)]
pub(crate) struct OwnProposal {
    /// The part of the proposal's id that is unique within this process (`proposer.rs`). Unlike
    /// `number`, it never changes.
    pub(crate) counter: u64,
    pub(crate) data: EntryData,
    arrival: Arrival,
    /// The term in which the proposal was given to a leader, and its sequence number in that term.
    /// Term 0: no leader has the proposal.
    term: u64,
    number: u64,
}

/// The circumstances in which a proposal reached the replica.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) call: CallTimes,
    /// The term in which this member led when the proposal arrived; `None`: it did not lead. A
    /// leader stamps each entry with its time, and this proposal has the stamp for that term.
    pub(crate) stamped_in: Option<u64>,
}

impl OwnProposal {
    pub(crate) fn is_stamped_in(&self, term: u64) -> bool {
        self.arrival.stamped_in == Some(term)
    }
}

/// The proposals of this member that are not applied.
#[derive(Debug, Default)]
pub(crate) struct OwnProposals {
    /// Proposals that wait to be appended to the log, or forwarded to the leader.
    waiting: VecDeque<OwnProposal>,
    /// Proposals that were appended or forwarded, oldest first.
    given: VecDeque<OwnProposal>,
    /// The term of the newest given proposal, and the number of proposals given in that term.
    term: u64,
    given_in_term: u64,
    /// The leader was asked whether it lacks proposals, and has not responded yet. Only the first
    /// response is honored, because each one may cause all proposals to be sent again.
    expects_resend: bool,
    /// The leader lacks the proposals from this one on.
    resend_from: Option<Sequence>,
    /// The counters of proposals whose calls have ended, until [`Self::mark_withdrawn`] handles
    /// them in one pass. A client may cancel thousands of calls at once, and a search for each
    /// proposal would stall the thread.
    withdrawn: BTreeSet<u64>,
}

impl OwnProposals {
    /// The number of proposals that wait to be appended or forwarded.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The ids of the leases that the waiting proposals revoke.
    pub(crate) fn waiting_revocations(&self) -> BTreeSet<i64> {
        self.waiting.iter().filter_map(|own| payload::revoked_lease(&own.data)).collect()
    }

    pub(crate) fn add(&mut self, counter: u64, data: EntryData, arrival: Arrival) {
        self.waiting.push_back(OwnProposal { counter, data, arrival, term: 0, number: 0 });
    }

    /// Records that the client's call for this proposal has ended.
    pub(crate) fn withdraw(&mut self, counter: u64) {
        self.withdrawn.insert(counter);
    }

    /// Moves the deadline of each withdrawn proposal into the past. This must be called before any
    /// deadline is checked.
    fn mark_withdrawn(&mut self) {
        if self.withdrawn.is_empty() {
            return;
        }
        let withdrawn = std::mem::take(&mut self.withdrawn);
        let all = self.waiting.iter_mut().chain(&mut self.given);
        for own in all.filter(|own| withdrawn.contains(&own.counter)) {
            own.arrival.call.deadline_ms = i64::MIN;
        }
    }

    /// Takes the waiting proposals for this member's log. Takes at most one membership change, only
    /// if `may_change` is set, and then clears `may_change`.
    pub(crate) fn take_waiting(&mut self, may_change: &mut bool) -> VecDeque<OwnProposal> {
        let all = std::mem::take(&mut self.waiting);
        let (taken, held) =
            all.into_iter().partition(|own| try_admit(own.data.changes_members, may_change));
        self.waiting = held;
        taken
    }

    /// Removes the waiting proposals that are valid only in the term of the leader that made them,
    /// and returns their counters. `term` is the term in which this member leads now, if it leads.
    ///
    /// This concerns membership changes and the replica's internal proposals. A new leader decides
    /// by its own clock which leases have expired, and checks a membership change against its own
    /// list.
    pub(crate) fn forget_outdated(&mut self, term: Option<u64>) -> Vec<u64> {
        let is_outdated = |own: &OwnProposal| match own.arrival.stamped_in {
            // This member did not lead when the proposal arrived.
            None => own.data.changes_members,
            Some(arrived_in) if Some(arrived_in) == term => false,
            Some(_other_term) => own.data.changes_members || is_internal(own.counter),
        };
        self.remove_waiting(is_outdated)
    }

    /// Removes the waiting proposals whose calls have ended. Returns their counters.
    pub(crate) fn expire(&mut self, timeout: Timeout) -> Vec<u64> {
        self.mark_withdrawn();
        self.remove_waiting(|own| timeout.has_expired(own.arrival.call))
    }

    fn remove_waiting(&mut self, is_removed: impl Fn(&OwnProposal) -> bool) -> Vec<u64> {
        let mut removed = Vec::new();
        self.waiting.retain(|own| {
            let is_removed = is_removed(own);
            if is_removed {
                removed.push(own.counter);
            }
            !is_removed
        });
        removed
    }

    /// Takes proposals back, because the log has no space for them now.
    pub(crate) fn put_back(&mut self, mut proposals: VecDeque<OwnProposal>) {
        proposals.append(&mut self.waiting);
        self.waiting = proposals;
    }

    /// Marks proposals as given to the leader of `term`. Numbers start at 1 per term, without gaps.
    pub(crate) fn mark_given_to_leader(
        &mut self,
        proposals: impl IntoIterator<Item = OwnProposal>,
        term: u64,
    ) {
        // I8 is one of the invariants in ARCHITECTURE.md.
        debug_assert!(term >= self.term, "I8: a proposal is given to an earlier leader");
        if self.term != term {
            self.term = term;
            self.given_in_term = 0;
        }
        for mut own in proposals {
            self.given_in_term += 1;
            own.term = term;
            own.number = self.given_in_term;
            self.given.push_back(own);
        }
    }

    /// Marks the waiting proposals as given to the leader of `term`, and returns the proposals to
    /// send: those that were waiting, and earlier ones that the leader lacks. An expired proposal
    /// is sent as a no-op. `clock` is `None` if the leader runs a release that enforces no expiry.
    pub(crate) fn forward(
        &mut self,
        term: u64,
        clock: Option<LeaderClock>,
        timeout: Timeout,
    ) -> Vec<Forwarded> {
        self.mark_withdrawn();
        let first_new = if self.term == term { self.given_in_term + 1 } else { 1 };
        let lacking = self.resend_from.take().filter(|first| first.term == term);
        let first_to_send = lacking.map_or(first_new, |first| first.number.min(first_new));
        let waiting = std::mem::take(&mut self.waiting);
        self.mark_given_to_leader(waiting, term);

        let start =
            self.given.partition_point(|own| (own.term, own.number) < (term, first_to_send));
        let forwarded = |own: &OwnProposal| {
            let call = own.arrival.call;
            let (data, expires_at) = if timeout.has_expired(call) {
                (payload::no_op_for(&own.data), None)
            } else {
                (own.data.clone(), clock.map(|clock| clock.at(timeout.expiry(call))))
            };
            let EntryData { changes_members, payload } = data;
            Forwarded { term, number: own.number, changes_members, payload, expires_at }
        };
        self.given.range(start..).map(forwarded).collect()
    }

    /// The connection to the leader of `term` was lost, so it may lack any proposal.
    pub(crate) fn resend_all(&mut self, term: u64) {
        // The number 0 precedes all proposals of the term.
        self.resend_from = Some(Sequence { term, number: 0 });
    }

    /// Checks whether a proposal that was made before `cutoff_ms` is still not applied. If so,
    /// returns the newest sequence number that was sent to the leader of `term`, and expects the
    /// leader's response (see [`Self::resend`]). The caller sends that number to the leader.
    pub(crate) fn probe_if_overdue(&mut self, term: u64, cutoff_ms: i64) -> Option<Sequence> {
        let is_overdue =
            self.given.front().is_some_and(|own| own.arrival.call.proposed_ms < cutoff_ms);
        self.expects_resend = is_overdue && self.term == term;
        self.expects_resend.then_some(Sequence { term, number: self.given_in_term })
    }

    /// Handles the leader's report that it lacks the proposals from `first` on. The next
    /// [`Self::forward`] sends them again.
    pub(crate) fn resend(&mut self, first: Sequence) {
        let was_expected = std::mem::take(&mut self.expects_resend);
        if was_expected && first.term == self.term {
            self.resend_from = Some(first);
        }
    }

    /// Forgets a proposal that has been applied.
    pub(crate) fn remove_applied(&mut self, counter: u64) {
        self.remove_given(counter);
    }

    /// Handles an applied no-op that has replaced this proposal. The proposal is queued again if
    /// its call still waits. Returns `true` if the proposal is dropped instead.
    pub(crate) fn handle_no_op(&mut self, counter: u64, timeout: Timeout) -> bool {
        self.mark_withdrawn();
        let Some(lost) = self.remove_given(counter) else { return false };
        let is_requeued = self.requeue(lost, timeout);
        !is_requeued
    }

    /// Handles an applied entry of `term`. The proposals that were given to earlier leaders can no
    /// longer be committed, so they are queued again if their calls still wait. Returns the
    /// counters of the proposals that are dropped instead.
    pub(crate) fn handle_new_term(&mut self, term: u64, timeout: Timeout) -> Vec<u64> {
        self.mark_withdrawn();
        let mut dropped = Vec::new();
        while let Some(lost) = self.given.pop_front_if(|own| own.term < term) {
            let counter = lost.counter;
            let is_requeued = self.requeue(lost, timeout);
            if !is_requeued {
                dropped.push(counter);
            }
        }
        dropped
    }

    fn remove_given(&mut self, counter: u64) -> Option<OwnProposal> {
        // Almost always at the front: proposals enter the log in the order in which they were
        // given.
        let position = self.given.iter().position(|own| own.counter == counter)?;
        self.given.remove(position)
    }

    /// Queues a lost proposal again if a client's call still waits for it, and returns whether it
    /// did. Internal proposals are dropped, because the replica makes new ones if they are still
    /// due.
    fn requeue(&mut self, lost: OwnProposal, timeout: Timeout) -> bool {
        let has_waiting_call =
            !is_internal(lost.counter) && !timeout.has_expired(lost.arrival.call);
        if has_waiting_call {
            self.waiting.push_back(OwnProposal { term: 0, ..lost });
        }
        has_waiting_call
    }
}

/// Returns whether an entry may go into the log now. Admitting a membership change clears
/// `may_change`, because the next membership change must wait until this one is applied.
pub(super) fn try_admit(changes_members: bool, may_change: &mut bool) -> bool {
    if !changes_members {
        return true;
    }
    std::mem::replace(may_change, false)
}

#[cfg(test)]
#[path = "proposals_tests.rs"]
mod tests;
