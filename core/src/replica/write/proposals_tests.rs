use metastore_domain::Command;

use super::*;
use crate::replica::write::forwarded_proposals::{ForwardedProposals, entry_of};
use crate::replica::write::proposer::{Proposer, THREADS_MAX, counter};

const NO_OP: i64 = 0;

fn at(now_ms: i64) -> Timeout {
    Timeout { now_ms, length_ms: 100, progress_ms: None }
}

/// Adds the proposal `number`. Its command names that number.
fn add_as(own: &mut OwnProposals, thread: usize, number: u64, arrival: Arrival) {
    let command = Command::Compact { revision: number.cast_signed() };
    let proposal = Proposer { member: 2, boot: 7 }.proposal(counter(thread, number), command);
    own.add(proposal.id.counter, payload::entry(&proposal), arrival);
}

fn add(own: &mut OwnProposals, number: u64, proposed_ms: i64) {
    let call = CallTimes::without_deadline(proposed_ms);
    add_as(own, 0, number, Arrival { call, stamped_in: None });
}

fn forward(own: &mut OwnProposals, term: u64) -> Vec<Forwarded> {
    own.forward(term, None, at(0))
}

fn forward_again(own: &mut OwnProposals, term: u64) -> Vec<Forwarded> {
    own.resend_all(term);
    forward(own, term)
}

/// What a leader appends for these proposals when its clock shows `now_ms`.
fn appended_at(sent: &[Forwarded], now_ms: i64) -> Vec<i64> {
    let number =
        |proposal| match payload::decode_entry(&entry_of(proposal, now_ms)).unwrap().command {
            Command::Compact { revision } => revision,
            other => other.is_no_op().then_some(NO_OP).unwrap(),
        };
    sent.iter().map(number).collect()
}

fn numbers(sent: &[Forwarded]) -> Vec<i64> {
    appended_at(sent, 0)
}

#[test]
fn a_lost_proposal_waits_for_the_next_leader_and_an_applied_one_does_not() {
    let own = &mut OwnProposals::default();
    (1..=3).for_each(|number| add(own, number, 0));
    assert_eq!(numbers(&forward(own, 5)), [1, 2, 3]);
    add(own, 4, 0);
    assert_eq!(numbers(&forward(own, 6)), [4], "the others may still be committed");
    own.remove_applied(counter(0, 2));
    assert!(own.handle_new_term(5, at(0)).is_empty() && forward(own, 6).is_empty());
    own.handle_new_term(6, at(0));
    assert_eq!(numbers(&forward(own, 6)), [1, 3]);
    assert_eq!(numbers(&forward_again(own, 6)), [4, 1, 3]);
}

#[test]
fn a_proposal_whose_call_has_ended_is_not_sent_to_the_next_leader() {
    let own = &mut OwnProposals::default();
    [(1, 10), (2, 20), (3, 20)].into_iter().for_each(|(number, at)| add(own, number, at));
    forward(own, 5);
    own.withdraw(counter(0, 3));
    assert_eq!(own.handle_new_term(6, at(115)), [counter(0, 1), counter(0, 3)]);
    assert_eq!(numbers(&forward(own, 6)), [2]);
}

#[test]
fn a_proposal_whose_call_has_ended_is_not_sent_or_sent_again() {
    let own = &mut OwnProposals::default();
    [(1, 10), (2, 20), (3, 20)].into_iter().for_each(|(number, at)| add(own, number, at));
    forward(own, 5);
    add(own, 4, 20);
    [3, 4].into_iter().for_each(|number| own.withdraw(counter(0, number)));
    assert_eq!(own.expire(at(115)), [counter(0, 4)]);
    own.resend_all(5);
    let sent = own.forward(5, None, at(115));
    assert_eq!(numbers(&sent), [NO_OP, 2, NO_OP]);
    assert_eq!(sent.iter().map(|it| it.number).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(own.handle_no_op(counter(0, 3), at(115)), "it is dropped");
}

#[test]
fn a_proposal_expires_on_the_clock_of_the_leader_and_is_repeated_if_its_call_still_waits() {
    let own = &mut OwnProposals::default();
    add(own, 1, 10);
    let sent = own.forward(5, Some(LeaderClock::heard(5, 70_000, 0)), at(10));
    assert_eq!([70_109, 70_110].map(|now_ms| appended_at(&sent, now_ms)), [[1], [NO_OP]]);
    let no_op = payload::decode_entry(&entry_of(&sent[0], 70_110)).unwrap();
    assert!(!own.handle_no_op(no_op.id.counter, Timeout { progress_ms: Some(100), ..at(120) }));
    assert_eq!(numbers(&forward(own, 5)), [1]);
}

/// A paused leader expires leases by its own stale deadlines, so it must not forward those
/// revocations to its successor, where clients have renewed them.
#[test]
fn a_former_leader_ends_no_leases() {
    let own = &mut OwnProposals::default();
    let arrival = Arrival { call: CallTimes::without_deadline(0), stamped_in: Some(5) };
    add_as(own, THREADS_MAX, 1, arrival);
    add_as(own, 0, 2, arrival);
    assert!(own.forget_outdated(Some(5)).is_empty(), "it leads");
    assert_eq!(own.forget_outdated(None), [counter(THREADS_MAX, 1)]);
    assert_eq!(numbers(&forward(own, 6)), [2]);
}

#[test]
fn what_comes_after_a_lost_proposal_waits_until_that_is_sent_again() {
    let own = &mut OwnProposals::default();
    let mut leader = ForwardedProposals::default();
    add(own, 1, 0);
    forward(own, 5);
    add(own, 2, 0);
    leader.add(2, 7, forward(own, 5), 5);
    assert!(leader.take(5, &mut true).is_empty(), "the connection has lost the first");
    leader.add(2, 7, forward_again(own, 5), 5);
    assert_eq!(numbers(&leader.take(5, &mut true)), [1, 2]);
}

#[test]
fn a_leader_takes_each_proposal_once_and_only_in_its_term() {
    let own = &mut OwnProposals::default();
    let mut leader = ForwardedProposals::default();
    add(own, 1, 0);
    let first = forward(own, 5);
    leader.add(2, 7, first.clone(), 5);
    add(own, 2, 0);
    forward(own, 5);
    leader.add(2, 7, forward_again(own, 5), 5);
    assert_eq!(numbers(&leader.take(5, &mut true)), [1, 2]);
    leader.add(2, 7, first.clone(), 6);
    leader.add(2, 8, first, 5);
    assert!(leader.take(6, &mut true).is_empty(), "they were sent for term 5");
}
