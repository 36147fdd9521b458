//! Which changes of the cluster's members are allowed. Every member comes to the same result.
//!
//! What only the leader knows, such as which members are connected, is checked before the command
//! is proposed (`admission.rs`). The raft library is told of a change when it is applied.
//!
//! An *incarnation* is a random number that identifies a data directory. It is 0 for a member that
//! was added but is not bound to a directory yet.

use std::collections::{BTreeMap, BTreeSet};

use super::member::Member;
use crate::Rejection;

/// A cluster has at most one learner, as in etcd. A member that rejoins with a new incarnation is
/// exempt.
const LEARNERS_MAX: usize = 1;
/// More than 7 voters make each write wait for more disks, and add little fault tolerance.
pub const VOTERS_MAX: usize = 7;

/// A change of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member. Its name is empty until it has started.
    Add(Member),
    /// A learner votes from now on.
    Promote { id: u64 },
    /// Removes a member. Its id is never used again.
    Remove { id: u64 },
    /// Changes the peer URLs of a member.
    Update { id: u64, peer_urls: Vec<String> },
    /// A data directory takes the id of a member that has not started. No other directory can get
    /// this id afterwards, because it would lack the entries that the member has acknowledged.
    Take { id: u64, incarnation: u64 },
}

/// The members, and the ids of those that were removed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    pub members: BTreeMap<u64, Member>,
    pub removed: BTreeSet<u64>,
}

/// The ids of the members, by their role in Raft.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roles {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
}

impl Membership {
    pub fn roles(&self) -> Roles {
        let voters = self.members.values().filter(|member| !member.is_learner);
        let learners = self.members.values().filter(|member| member.is_learner);
        Roles {
            voters: voters.map(|member| member.id).collect(),
            learners: learners.map(|member| member.id).collect(),
        }
    }

    /// Applies the change, or rejects it. Returns the changed member, or `None` if it was removed.
    pub fn change(&mut self, change: MemberChange) -> Result<Option<Member>, Rejection> {
        let id = match &change {
            MemberChange::Add(member) => member.id,
            MemberChange::Promote { id }
            | MemberChange::Remove { id }
            | MemberChange::Update { id, .. }
            | MemberChange::Take { id, .. } => *id,
        };
        match change {
            MemberChange::Add(member) => self.add(member)?,
            MemberChange::Promote { .. } => self.promote(id)?,
            MemberChange::Remove { .. } => self.remove(id)?,
            MemberChange::Update { peer_urls, .. } => self.update_urls(id, peer_urls)?,
            MemberChange::Take { incarnation, .. } => self.bind_to_directory(id, incarnation)?,
        }
        Ok(self.members.get(&id).cloned())
    }

    fn add(&mut self, member: Member) -> Result<(), Rejection> {
        let Roles { voters, learners } = self.roles();
        let id = member.id;
        // The id 0 stands for "none" everywhere, so no member can have it.
        if id == 0 || self.members.contains_key(&id) || self.removed.contains(&id) {
            return Err(Rejection::MemberExists);
        }
        let is_bound_to_directory = member.incarnation != 0;
        if is_bound_to_directory {
            // A member that is added with an incarnation is a directory that has asked to join. It
            // replaces any members at its URL, which are removed next, so it may share their URL.
            // A repeated request must not give the same directory a second id, however.
            let is_same_directory =
                |other: &Member| !other.has_started() && other.incarnation == member.incarnation;
            if self.members.values().any(is_same_directory) {
                return Err(Rejection::MemberExists);
            }
        } else {
            self.check_urls(id, &member.peer_urls)?;
            if member.is_learner && learners.len() >= LEARNERS_MAX {
                return Err(Rejection::TooManyLearners);
            }
        }
        if !member.is_learner && voters.len() >= VOTERS_MAX {
            return Err(Rejection::TooManyVoters);
        }
        self.members.insert(id, member);
        Ok(())
    }

    fn promote(&mut self, id: u64) -> Result<(), Rejection> {
        let voter_count = self.roles().voters.len();
        let member = self.existing_mut(id)?;
        if !member.is_learner {
            return Err(Rejection::NotLearner);
        }
        if voter_count >= VOTERS_MAX {
            return Err(Rejection::TooManyVoters);
        }
        member.is_learner = false;
        member.is_joining = false;
        Ok(())
    }

    fn remove(&mut self, id: u64) -> Result<(), Rejection> {
        self.check_exists(id)?;
        if self.roles().voters == [id] {
            return Err(Rejection::LastVoter);
        }
        self.members.remove(&id);
        self.removed.insert(id);
        Ok(())
    }

    fn update_urls(&mut self, id: u64, peer_urls: Vec<String>) -> Result<(), Rejection> {
        // An unknown id is reported before a conflict of URLs.
        self.check_exists(id)?;
        self.check_urls(id, &peer_urls)?;
        self.existing_mut(id)?.peer_urls = peer_urls;
        Ok(())
    }

    fn bind_to_directory(&mut self, id: u64, incarnation: u64) -> Result<(), Rejection> {
        let member = self.existing_mut(id)?;
        let is_bound_to_other = member.incarnation != 0 && member.incarnation != incarnation;
        if member.has_started() || is_bound_to_other {
            return Err(Rejection::MemberExists);
        }
        member.incarnation = incarnation;
        Ok(())
    }

    fn check_exists(&self, id: u64) -> Result<(), Rejection> {
        if self.members.contains_key(&id) { Ok(()) } else { Err(Rejection::MemberNotFound) }
    }

    fn existing_mut(&mut self, id: u64) -> Result<&mut Member, Rejection> {
        self.members.get_mut(&id).ok_or(Rejection::MemberNotFound)
    }

    fn check_urls(&self, id: u64, urls: &[String]) -> Result<(), Rejection> {
        let is_taken = self.members.values().any(|member| member.id != id && member.is_at(urls));
        if is_taken { Err(Rejection::PeerUrlExists) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, is_learner: bool) -> Member {
        Member { id, is_learner, peer_urls: vec![format!("http://{id}")], ..Member::default() }
    }

    fn with(ids: &[u64]) -> Membership {
        let members = ids.iter().map(|id| (*id, member(*id, false))).collect();
        Membership { members, removed: BTreeSet::new() }
    }

    #[test]
    fn a_member_is_added_promoted_and_removed_for_good() {
        let mut cluster = with(&[1]);
        assert!(cluster.change(MemberChange::Add(member(2, true))).is_ok());
        assert_eq!(cluster.roles(), Roles { voters: vec![1], learners: vec![2] });
        assert!(cluster.change(MemberChange::Promote { id: 2 }).is_ok());
        assert_eq!(cluster.roles(), Roles { voters: vec![1, 2], learners: vec![] });
        assert_eq!(cluster.change(MemberChange::Remove { id: 1 }), Ok(None));
        let again = MemberChange::Add(member(1, false));
        assert_eq!(cluster.change(again), Err(Rejection::MemberExists));
    }

    #[test]
    fn impossible_changes_are_refused() {
        let mut cluster = with(&[1, 2]);
        let same_url = Member { id: 9, ..member(2, false) };
        for (change, rejection) in [
            (MemberChange::Add(member(2, false)), Rejection::MemberExists),
            (MemberChange::Add(member(0, false)), Rejection::MemberExists),
            (MemberChange::Add(same_url), Rejection::PeerUrlExists),
            (MemberChange::Promote { id: 2 }, Rejection::NotLearner),
            (MemberChange::Remove { id: 7 }, Rejection::MemberNotFound),
            (
                MemberChange::Update { id: 1, peer_urls: vec!["http://2".into()] },
                Rejection::PeerUrlExists,
            ),
        ] {
            assert_eq!(cluster.change(change.clone()), Err(rejection), "{change:?}");
        }
        assert_eq!(cluster, with(&[1, 2]));
        let mut alone = with(&[1]);
        assert_eq!(alone.change(MemberChange::Remove { id: 1 }), Err(Rejection::LastVoter));
        alone.change(MemberChange::Add(member(2, true))).unwrap();
        let third = MemberChange::Add(member(3, true));
        assert_eq!(alone.change(third), Err(Rejection::TooManyLearners));
    }

    #[test]
    fn an_announced_member_has_one_incarnation() {
        let mut cluster = with(&[1, 2]);
        assert!(cluster.change(MemberChange::Take { id: 2, incarnation: 7 }).is_ok());
        assert!(
            cluster.change(MemberChange::Take { id: 2, incarnation: 7 }).is_ok(),
            "it asks again"
        );
        let other = MemberChange::Take { id: 2, incarnation: 8 };
        assert_eq!(cluster.change(other.clone()), Err(Rejection::MemberExists));
        cluster.members.get_mut(&1).unwrap().name = "started".to_owned();
        assert_eq!(
            cluster.change(MemberChange::Take { id: 1, incarnation: 7 }),
            Err(Rejection::MemberExists)
        );
        // It gets an id of its own, at the same URL.
        let successor = Member { incarnation: 8, ..member(9, true) };
        let successor = Member { peer_urls: member(2, true).peer_urls, ..successor };
        assert!(cluster.change(MemberChange::Add(successor)).is_ok());
    }

    #[test]
    fn there_are_at_most_seven_voters_and_one_of_them_may_be_replaced() {
        let mut full = with(&[1, 2, 3, 4, 5, 6, 7]);
        let eighth = MemberChange::Add(member(8, false));
        assert_eq!(full.change(eighth), Err(Rejection::TooManyVoters));
        full.change(MemberChange::Add(member(8, true))).unwrap();
        let promotion = || MemberChange::Promote { id: 8 };
        assert_eq!(full.change(promotion()), Err(Rejection::TooManyVoters));
        full.change(MemberChange::Remove { id: 7 }).unwrap();
        assert!(full.change(promotion()).is_ok());
    }
}
