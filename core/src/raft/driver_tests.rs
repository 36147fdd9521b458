//! The driver of one member, with a log in memory and messages from the test.

use super::*;
use crate::raft::log::memory::MemoryLog;
use crate::raft::unsynced::HELD_MAX;
use crate::raft::{HardState, LogEntry, LogWrite, Role};

const CONFIG: DriverConfig = DriverConfig { member: 1, election_ticks: 10 };

/// Opens a log with entries of these terms. The first one has index 2.
fn logged(hard_state: HardState, terms: &[u64]) -> Result<Driver, Fault> {
    let entries = (2..).zip(terms).map(|(index, term)| LogEntry {
        index,
        term: *term,
        kind: 0,
        data: Bytes::new(),
    });
    let mut log = MemoryLog::starting_at(1, 1);
    log.append(&LogWrite { entries: entries.collect(), hard_state })?;
    let alone = Members { voters: vec![1], learners: Vec::new() };
    let configuration = &members::encode(&alone);
    Driver::open(CONFIG, Box::new(log), Stored { applied: 1, configuration, lineage: &[] })
}

/// raft-rs looks for pending membership changes only in the first 16 MiB of unapplied entries,
/// so a former sole voter could elect itself and lose acknowledged writes.
#[test]
fn a_sole_voter_leads_when_it_has_applied_what_may_have_made_others_voters() {
    let mut driver = logged(HardState { term: 1, vote: 1, commit: 3 }, &[1, 1, 1]).unwrap();
    assert_eq!(driver.raft_status().role, Role::Follower);
    while let Some(iteration) = driver.begin().unwrap() {
        driver.finish(true, &mut |_| {}).unwrap();
        iteration.committed.last().into_iter().for_each(|last| driver.applied_to(last.index));
    }
    assert_eq!(driver.raft_status().role, Role::Leader);
}

/// Member 1 of the voters 1 and 2.
fn one_of_two() -> Driver {
    let configuration = &members::encode(&Members { voters: vec![1, 2], learners: Vec::new() });
    let stored = Stored { applied: 1, configuration, lineage: &[] };
    Driver::open(CONFIG, Box::new(MemoryLog::starting_at(1, 1)), stored).unwrap()
}

fn receive(driver: &mut Driver, kind: MessageType, more: WireMessage) {
    driver.step(2, WireMessage { kind: kind as u32, term: 2, ..more }).unwrap();
}

#[test]
fn a_candidate_does_not_send_the_pre_vote_that_it_has_just_granted() {
    let mut driver = one_of_two();
    (0..2 * CONFIG.election_ticks).for_each(|_| _ = driver.tick());
    driver.begin().unwrap();
    let request = WireMessage { index: 1, log_term: 1, ..WireMessage::default() };
    receive(&mut driver, MessageType::MsgRequestPreVote, request);
    receive(&mut driver, MessageType::MsgRequestPreVoteResponse, WireMessage::default());
    assert!(driver.begin().unwrap().unwrap().messages.is_empty());
    driver.finish(true, &mut |_| {}).unwrap();
    let sent = driver.begin().unwrap().unwrap().messages;
    let kinds: Vec<_> = sent.iter().map(|(_, message)| message.kind).collect();
    assert_eq!(kinds, [MessageType::MsgRequestVote as u32]);
}

#[test]
fn a_follower_whose_sync_hangs_holds_a_bounded_number_of_responses() {
    let mut driver = one_of_two();
    let sent = |driver: &mut Driver| driver.begin().unwrap().map_or(0, |it| it.messages.len());
    for _ in 0..2 * HELD_MAX {
        let append = WireMessage { index: 1, log_term: 1, ..WireMessage::default() };
        receive(&mut driver, MessageType::MsgAppend, append);
        assert_eq!(sent(&mut driver), 0, "the new term is not durable");
    }
    receive(&mut driver, MessageType::MsgHeartbeat, WireMessage::default());
    assert_eq!(sent(&mut driver), 1);
    driver.finish(true, &mut |_| {}).unwrap();
    assert_eq!(sent(&mut driver), HELD_MAX);
}

#[test]
fn a_follower_that_responds_is_active_at_every_tick() {
    let mut driver = one_of_two();
    (0..2 * CONFIG.election_ticks).for_each(|_| _ = driver.tick());
    receive(&mut driver, MessageType::MsgRequestPreVoteResponse, WireMessage::default());
    receive(&mut driver, MessageType::MsgRequestVoteResponse, WireMessage::default());
    for tick in 0..3 * CONFIG.election_ticks {
        receive(&mut driver, MessageType::MsgHeartbeatResponse, WireMessage::default());
        driver.tick();
        assert!(driver.followers()[0].is_active, "tick {tick}");
    }
    (0..=CONFIG.election_ticks).for_each(|_| _ = driver.tick());
    assert!(!driver.followers()[0].is_active);
}

#[test]
fn a_request_to_lead_expires() {
    let mut driver = one_of_two();
    let entries = vec![metastore_messages::peer::Entry { term: 2, ..Default::default() }];
    let append = WireMessage { index: 1, log_term: 1, commit: 2, entries, ..Default::default() };
    receive(&mut driver, MessageType::MsgAppend, append);
    receive(&mut driver, MessageType::MsgTimeoutNow, WireMessage::default());
    for _ in 0..=CONFIG.election_ticks {
        driver.tick();
        receive(&mut driver, MessageType::MsgHeartbeat, WireMessage::default());
    }
    while driver.begin().unwrap().is_some() {
        driver.finish(true, &mut |_| {}).unwrap();
    }
    driver.applied_to(2);
    assert_eq!(driver.raft_status().role, Role::Follower);
}

/// raft-rs panics if terms go back, and damaged data must exit with code 65 instead.
#[test]
fn a_log_with_impossible_terms_is_refused() {
    let state = HardState { term: 3, vote: 1, commit: 1 };
    assert!(logged(state, &[1, 1, 3]).is_ok());
    assert!(logged(state, &[2, 1]).is_err(), "a term that goes back");
    assert!(logged(state, &[4]).is_err(), "an entry of a term that this member has not seen");
    let last = HardState { term: u64::MAX, ..state };
    assert!(logged(last, &[1]).is_err(), "no term can follow the largest number");
}
