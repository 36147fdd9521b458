//! The members that take part in consensus: the stored list, and the log entries that change it.
//!
//! The list is derived from the store's table of members, so membership changes are validated there
//! and not here. One entry changes one member. The entry is a raft `ConfChangeV2`, so that the
//! library recognizes the change, and its context contains an ordinary command.

use std::collections::BTreeSet;

use bytes::Bytes;
use metastore_domain::Fault;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};

use crate::disk::faults::{damaged, newer};

/// The members by their ids, ascending.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    pub voters: Vec<u64>,
    /// Members that receive all entries, but do not vote.
    pub learners: Vec<u64>,
}

impl Members {
    /// The members of the raft library's configuration, sorted, because the library keeps no order.
    pub(super) fn of(configuration: &ConfState) -> Self {
        let mut voters = configuration.voters.clone();
        let mut learners = configuration.learners.clone();
        voters.sort_unstable();
        learners.sort_unstable();
        Self { voters, learners }
    }
}

/// A change of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// A new member, or a learner that votes from now on.
    Voter(u64),
    Learner(u64),
    Remove(u64),
}

impl Change {
    fn encode(self, payload: Bytes) -> ConfChangeV2 {
        let (kind, id) = match self {
            Self::Voter(id) => (ConfChangeType::AddNode, id),
            Self::Learner(id) => (ConfChangeType::AddLearnerNode, id),
            Self::Remove(id) => (ConfChangeType::RemoveNode, id),
        };
        let mut single = ConfChangeSingle::default();
        single.set_change_type(kind);
        single.node_id = id;
        let mut change = ConfChangeV2::default();
        change.changes.push(single);
        change.context = payload;
        change
    }

    /// Encodes the data of a log entry that makes this change. `payload` is the encoded command.
    pub fn encode_entry(self, payload: Bytes) -> Bytes {
        // Encoding into memory cannot fail.
        self.encode(payload).write_to_bytes().unwrap_or_default().into()
    }
}

/// The stored form of the list.
pub fn encode(members: &Members) -> Bytes {
    let configuration = ConfState::from((members.voters.clone(), members.learners.clone()));
    // Encoding into memory cannot fail.
    configuration.write_to_bytes().unwrap_or_default().into()
}

/// Decodes and validates the stored list of members. The library would panic on each of the errors
/// that are refused here.
pub(crate) fn decode(bytes: &[u8]) -> Result<ConfState, Fault> {
    let refuse = |why: &str| damaged(format!("the stored list of members {why}"));
    let configuration = ConfState::parse_from_bytes(bytes)
        .map_err(|error| refuse(&format!("does not decode: {error}")))?;
    if configuration.voters.is_empty() {
        return Err(refuse("has no voters"));
    }
    let ConfState { voters_outgoing, learners_next, auto_leave, .. } = &configuration;
    // These fields describe joint consensus, which this version never uses.
    if *auto_leave || !voters_outgoing.is_empty() || !learners_next.is_empty() {
        return Err(newer("the stored list of members is being changed"));
    }
    let members = || configuration.voters.iter().chain(&configuration.learners);
    let distinct: BTreeSet<u64> = members().copied().collect();
    let has_duplicate = distinct.len() < members().count();
    if has_duplicate || distinct.contains(&0) {
        return Err(refuse("names a member twice, or one without an id"));
    }
    Ok(configuration)
}

/// Extracts the encoded command from the data of an entry that changes members. `index` is used
/// only in the error message.
pub fn payload(index: u64, data: &[u8]) -> Result<Bytes, Fault> {
    let change = ConfChangeV2::parse_from_bytes(data).map_err(|error| {
        damaged(format!("entry {index} of the raft log does not decode: {error}"))
    })?;
    Ok(change.context)
}

/// The change of one member that turns `known` into `members`; `None` if the lists are equal.
pub(super) fn change_between(known: &ConfState, members: &Members) -> Option<ConfChangeV2> {
    let new_voter = members.voters.iter().find(|id| !known.voters.contains(id)).copied();
    let new_learner = members.learners.iter().find(|id| !known.learners.contains(id)).copied();
    let is_gone = |id: &&u64| !members.voters.contains(id) && !members.learners.contains(id);
    let gone = known.voters.iter().chain(&known.learners).find(is_gone).copied();
    let change = match (new_voter, new_learner, gone) {
        (Some(id), _, _) => Change::Voter(id),
        (None, Some(id), _) => Change::Learner(id),
        (None, None, Some(id)) => Change::Remove(id),
        (None, None, None) => return None,
    };
    Some(change.encode(Bytes::new()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_impossible_list_of_members_is_refused() {
        let decoded = |voters: &[u64], learners: &[u64]| {
            decode(&encode(&Members { voters: voters.to_vec(), learners: learners.to_vec() }))
        };
        assert!(decoded(&[1, 2, 3], &[4]).is_ok());
        assert!(decoded(&[], &[]).is_err(), "no voter");
        assert!(decoded(&[1, 1], &[]).is_err(), "a voter twice");
        assert!(decoded(&[1, 2], &[2]).is_err(), "a voter that is a learner too");
        assert!(decoded(&[1, 0], &[]).is_err(), "a member without an id");
    }

    #[test]
    fn a_change_is_found_from_both_lists() {
        let members = |voters: &[u64], learners: &[u64]| Members {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
        };
        let before = decode(&encode(&members(&[1, 2], &[3]))).unwrap();
        for (after, expected) in [
            (members(&[1, 2], &[3]), None),
            (members(&[1, 2, 3], &[]), Some(Change::Voter(3))),
            (members(&[1, 2], &[3, 4]), Some(Change::Learner(4))),
            (members(&[2], &[3]), Some(Change::Remove(1))),
            (members(&[1, 2], &[]), Some(Change::Remove(3))),
        ] {
            let expected = expected.map(|change| change.encode(Bytes::new()));
            assert_eq!(change_between(&before, &after), expected, "{after:?}");
        }
    }
}
