//! Proposals on their way into the log: those of this member until they are applied, and those that
//! other members have sent to it as the leader.
//!
//! **A proposal is applied once, also when its leader dies.** The terms of a log never fall. So
//! when a member applies an entry of a later term, a proposal that it gave to an earlier leader,
//! and has not applied, is lost for ever, and the member may send it to the next leader. Until then
//! the proposal may still be committed.
//!
//! A leader takes the proposals of a member only in the term for which they were sent, each once
//! and without gaps: after a lost proposal it ignores the later ones. So the member sends all
//! unapplied proposals again after a reconnect, and when its known leader changes. A proposal may
//! also get lost on a connection that stays. So a member whose proposals wait for long names its
//! newest one, and the leader asks for those that it lacks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use metastore_proto::peer::{Forwarded, Sequence};

use super::proposer::is_internal;
use crate::raft::{EntryData, payload};

/// A proposal of this member.
#[derive(Debug)]
pub(crate) struct Own {
    pub(crate) counter: u64,
    pub(crate) data: EntryData,
    arrival: Arrival,
    /// The term in which the proposal was given to a leader, and its sequence number in that term.
    /// Term 0: no leader has the proposal.
    term: u64,
    number: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Arrival {
    /// On the monotonic clock.
    pub(crate) at_ms: i64,
    /// The term in which this member led when the proposal arrived; `None`: it did not lead. In
    /// that term the proposal already has the leader's timestamp.
    pub(crate) stamped_in: Option<u64>,
}

impl Own {
    pub(crate) fn is_stamped_in(&self, term: u64) -> bool {
        self.arrival.stamped_in == Some(term)
    }
}

/// The proposals of this member that are not applied.
#[derive(Debug, Default)]
pub(crate) struct OwnProposals {
    /// Proposals that wait to be appended to the log, or forwarded to the leader.
    waiting: VecDeque<Own>,
    /// Proposals that were appended or forwarded, oldest first.
    given: VecDeque<Own>,
    /// The term of the newest given proposal, and the number of proposals given in that term.
    term: u64,
    issued: u64,
    /// The leader was asked whether it lacks proposals. Only one response counts: each costs all
    /// proposals again.
    expects_resend: bool,
}

impl OwnProposals {
    /// The number of proposals that wait to be appended or forwarded.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The leases that those proposals revoke.
    pub(crate) fn waiting_revocations(&self) -> BTreeSet<i64> {
        self.waiting.iter().filter_map(|own| payload::revoked_lease(&own.data)).collect()
    }

    pub(crate) fn add(&mut self, counter: u64, data: EntryData, arrival: Arrival) {
        self.waiting.push_back(Own { counter, data, arrival, term: 0, number: 0 });
    }

    /// Takes the waiting proposals for this member's log. Takes at most one membership change, only
    /// if `may_change` is set, and then clears `may_change`.
    pub(crate) fn take_waiting(&mut self, may_change: &mut bool) -> VecDeque<Own> {
        let all = std::mem::take(&mut self.waiting);
        let (taken, held) = all.into_iter().partition(|own| fits(&own.data, may_change));
        self.waiting = held;
        taken
    }

    /// Removes the proposals that hold only in the term of the leader that made them, unless this
    /// member leads in that `term`; `None`: it does not lead. Returns their counters. A new leader
    /// decides by its own clock which leases have ended, and checks a change of members against its
    /// own list.
    pub(crate) fn forget_outdated(&mut self, term: Option<u64>) -> Vec<u64> {
        let is_outdated = |own: &Own| match own.arrival.stamped_in {
            None => own.data.changes_members,
            made_in => made_in != term && (own.data.changes_members || is_internal(own.counter)),
        };
        if !self.waiting.iter().any(is_outdated) {
            return Vec::new();
        }
        let all = std::mem::take(&mut self.waiting);
        let (outdated, kept): (VecDeque<_>, _) = all.into_iter().partition(is_outdated);
        self.waiting = kept;
        outdated.iter().map(|own| own.counter).collect()
    }

    /// Takes proposals back, because the log has no space for them now.
    pub(crate) fn put_back(&mut self, mut own: VecDeque<Own>) {
        own.append(&mut self.waiting);
        self.waiting = own;
    }

    /// Marks proposals as given to the leader of `term`. Numbers start at 1 per term, without gaps.
    pub(crate) fn given(&mut self, own: impl IntoIterator<Item = Own>, term: u64) {
        if self.term != term {
            (self.term, self.issued) = (term, 0);
        }
        for mut own in own {
            self.issued += 1;
            (own.term, own.number) = (term, self.issued);
            self.given.push_back(own);
        }
    }

    /// What to send to the leader of `term`: all that waits.
    pub(crate) fn forward(&mut self, term: u64) -> Vec<Forwarded> {
        let first = if self.term == term { self.issued + 1 } else { 1 };
        let waiting = std::mem::take(&mut self.waiting);
        self.given(waiting, term);
        self.sent_from(term, first)
    }

    /// What to send to the leader of `term` after the connection to it was lost: all that waits,
    /// and all that the leader may not have got.
    pub(crate) fn forward_again(&mut self, term: u64) -> Vec<Forwarded> {
        let waiting = std::mem::take(&mut self.waiting);
        self.given(waiting, term);
        self.sent_from(term, 0)
    }

    /// The newest proposal that was sent to the leader of `term`, if one from before `since_ms` is
    /// not applied.
    pub(crate) fn overdue(&mut self, term: u64, since_ms: i64) -> Option<Sequence> {
        let is_overdue = self.given.front().is_some_and(|own| own.arrival.at_ms < since_ms);
        self.expects_resend = is_overdue && self.term == term;
        self.expects_resend.then_some(Sequence { term, number: self.issued })
    }

    /// What to send to a leader that lacks the proposals from `first` on.
    pub(crate) fn resend(&mut self, first: Sequence) -> Vec<Forwarded> {
        let is_due = std::mem::take(&mut self.expects_resend) && first.term == self.term;
        if is_due { self.sent_from(first.term, first.number) } else { Vec::new() }
    }

    fn sent_from(&self, term: u64, first: u64) -> Vec<Forwarded> {
        let before = self.given.partition_point(|own| (own.term, own.number) < (term, first));
        let sent = self.given.range(before..);
        sent.map(|own| Forwarded {
            term,
            number: own.number,
            changes_members: own.data.changes_members,
            payload: own.data.payload.clone(),
        })
        .collect()
    }

    /// The proposal is applied.
    pub(crate) fn applied(&mut self, counter: u64) {
        // Almost always at the front: proposals enter the log in the order in which they were
        // given.
        if let Some(position) = self.given.iter().position(|own| own.counter == counter) {
            self.given.remove(position);
        }
    }

    /// An entry of `term` is applied, so the proposals that an earlier leader has got are lost, and
    /// wait again. Two kinds are dropped, and their counters are returned: proposals from before
    /// `since_ms`, because their clients have given up, and those of the replica itself, because it
    /// proposes them again if they are still due.
    pub(crate) fn term_began(&mut self, term: u64, since_ms: i64) -> Vec<u64> {
        let mut dropped = Vec::new();
        while self.given.front().is_some_and(|own| own.term < term) {
            let Some(mut lost) = self.given.pop_front() else { break };
            if is_internal(lost.counter) || lost.arrival.at_ms < since_ms {
                dropped.push(lost.counter);
            } else {
                lost.term = 0;
                self.waiting.push_back(lost);
            }
        }
        dropped
    }

    /// Removes the waiting proposals that arrived before `since_ms`. Returns their counters.
    pub(crate) fn expire(&mut self, since_ms: i64) -> Vec<u64> {
        let is_old = |own: &Own| own.arrival.at_ms < since_ms;
        let expired =
            self.waiting.iter().filter(|own| is_old(own)).map(|own| own.counter).collect();
        self.waiting.retain(|own| !is_old(own));
        expired
    }
}

/// Proposals that other members have sent to this one as the leader of a term.
#[derive(Debug, Default)]
pub(crate) struct ForeignProposals {
    term: u64,
    /// By member id: the member's boot id, and the highest proposal number accepted from that boot.
    taken: BTreeMap<u64, (u64, u64)>,
    waiting: Vec<EntryData>,
}

impl ForeignProposals {
    /// The number of forwarded proposals that wait to be appended to the log.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Queues the proposals that were sent for `term`, in which this member leads. Ignores
    /// duplicates, and proposals that follow a gap in the sequence numbers.
    pub(crate) fn add(&mut self, (sender, boot): (u64, u64), sent: Vec<Forwarded>, term: u64) {
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        let (last_boot, newest) = self.taken.entry(sender).or_default();
        if *last_boot != boot {
            (*last_boot, *newest) = (boot, 0);
        }
        for Forwarded { term, number, changes_members, payload } in sent {
            if term == self.term && number == *newest + 1 {
                *newest = number;
                self.waiting.push(EntryData { changes_members, payload });
            }
        }
    }

    /// The first proposal up to `newest` that has not arrived. To be called after [`Self::add`] for
    /// the same packet.
    pub(crate) fn missing(&self, sender: u64, newest: Sequence) -> Option<Sequence> {
        let (_, taken) = self.taken.get(&sender)?;
        (newest.term == self.term && *taken < newest.number)
            .then_some(Sequence { term: self.term, number: taken + 1 })
    }

    /// Takes all that waits for the log of `term`. What came for another term is dropped: the
    /// members that have sent it send it again.
    pub(crate) fn take(&mut self, term: u64, may_change: &mut bool) -> Vec<EntryData> {
        let all = std::mem::take(&mut self.waiting);
        if self.term != term {
            return Vec::new();
        }
        let (taken, held) = all.into_iter().partition(|data| fits(data, may_change));
        self.waiting = held;
        taken
    }

    /// Takes proposals back, because the log has no space for them now.
    pub(crate) fn put_back(&mut self, mut waiting: Vec<EntryData>) {
        waiting.append(&mut self.waiting);
        self.waiting = waiting;
    }
}

/// Whether the entry may go into the log now. A membership change must wait until the previous
/// membership change is applied.
fn fits(data: &EntryData, may_change: &mut bool) -> bool {
    !data.changes_members || std::mem::take(may_change)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::replica::write::proposer::{THREADS_MAX, counter};

    fn data(text: &'static str) -> EntryData {
        EntryData { changes_members: false, payload: Bytes::from_static(text.as_bytes()) }
    }

    fn texts(sent: &[Forwarded]) -> Vec<&str> {
        sent.iter().map(|it| std::str::from_utf8(&it.payload).unwrap()).collect()
    }

    #[test]
    fn a_lost_proposal_waits_for_the_next_leader_and_an_applied_one_does_not() {
        let mut own = OwnProposals::default();
        for (number, text) in [(1, "a"), (2, "b"), (3, "c")] {
            own.add(counter(0, number), data(text), Arrival::default());
        }
        assert_eq!(texts(&own.forward(5)), ["a", "b", "c"]);
        own.add(counter(0, 4), data("d"), Arrival::default());
        assert_eq!(texts(&own.forward(6)), ["d"], "the others may still be committed");
        own.applied(counter(0, 2));
        assert!(own.term_began(5, 0).is_empty() && own.forward(6).is_empty());
        own.term_began(6, 0);
        assert_eq!(texts(&own.forward(6)), ["a", "c"]);
        assert_eq!(texts(&own.forward_again(6)), ["d", "a", "c"]);
    }

    #[test]
    fn a_proposal_whose_client_has_given_up_is_not_repeated() {
        let mut own = OwnProposals::default();
        own.add(counter(0, 1), data("old"), Arrival { at_ms: 10, stamped_in: None });
        own.add(counter(0, 2), data("new"), Arrival { at_ms: 20, stamped_in: None });
        own.forward(5);
        assert_eq!(own.term_began(6, 15), [counter(0, 1)]);
        assert_eq!(texts(&own.forward(6)), ["new"]);
    }

    /// A paused leader expires leases by its own stale deadlines, so it must not forward those
    /// revocations to its successor, where clients have renewed them.
    #[test]
    fn a_former_leader_ends_no_leases() {
        let mut own = OwnProposals::default();
        let revocation = counter(THREADS_MAX, 1);
        own.add(revocation, data("revoke"), Arrival { at_ms: 0, stamped_in: Some(5) });
        own.add(counter(0, 1), data("put"), Arrival { at_ms: 0, stamped_in: Some(5) });
        assert!(own.forget_outdated(Some(5)).is_empty(), "it leads");
        assert_eq!(own.forget_outdated(None), [revocation]);
        assert_eq!(texts(&own.forward(6)), ["put"]);
    }

    #[test]
    fn what_comes_after_a_lost_proposal_waits_until_that_is_sent_again() {
        let (mut own, mut leader) = (OwnProposals::default(), ForeignProposals::default());
        own.add(counter(0, 1), data("a"), Arrival::default());
        own.forward(5);
        own.add(counter(0, 2), data("b"), Arrival::default());
        leader.add((2, 7), own.forward(5), 5);
        assert!(leader.take(5, &mut true).is_empty(), "the connection has lost a");
        leader.add((2, 7), own.forward_again(5), 5);
        assert_eq!(leader.take(5, &mut true), [data("a"), data("b")]);
    }

    #[test]
    fn a_leader_takes_each_proposal_once_and_only_in_its_term() {
        let (mut own, mut leader) = (OwnProposals::default(), ForeignProposals::default());
        own.add(counter(0, 1), data("a"), Arrival::default());
        let first = own.forward(5);
        leader.add((2, 7), first.clone(), 5);
        own.add(counter(0, 2), data("b"), Arrival::default());
        own.forward(5);
        leader.add((2, 7), own.forward_again(5), 5);
        assert_eq!(leader.take(5, &mut true), [data("a"), data("b")]);
        leader.add((2, 7), first.clone(), 6);
        leader.add((2, 8), first, 5);
        assert!(leader.take(6, &mut true).is_empty(), "they were sent for term 5");
    }
}
