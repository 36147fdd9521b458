//! What a member knows of its role in the cluster, and of the other members.

use raft::StateRole;

use super::driver::Driver;
use super::log::terms::LogPosition;

/// The raft role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
    Learner,
}

/// A leader, and the term in which it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderInTerm {
    pub leader: u64,
    pub term: u64,
}

/// The role of this member, and what it knows of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RaftStatus {
    pub role: Role,
    pub term: u64,
    /// The id of the leader; 0: unknown.
    pub leader: u64,
    /// The index of the newest entry that this member knows to be committed.
    pub commit: u64,
    /// This member votes, and no other member does.
    pub is_sole_voter: bool,
    /// This member leads, and an entry of its term is committed. Before that a leader does not know
    /// which older entries are committed.
    pub leads_with_commit: bool,
}

/// Another member, as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    pub id: u64,
    pub votes: bool,
    /// The newest entry that is durable at that member.
    pub matched: u64,
    /// Whether the member has responded within the last election timeout.
    pub is_active: bool,
}

impl Driver {
    pub fn raft_status(&self) -> RaftStatus {
        let raft = &self.node.raft;
        let configuration = &self.node.store().configuration;
        let leads = raft.state == StateRole::Leader;
        RaftStatus {
            role: match raft.state {
                StateRole::Leader => Role::Leader,
                StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
                StateRole::Follower if configuration.learners.contains(&raft.id) => Role::Learner,
                StateRole::Follower => Role::Follower,
            },
            term: raft.term,
            leader: raft.leader_id,
            commit: raft.raft_log.committed,
            is_sole_voter: configuration.voters == [raft.id],
            leads_with_commit: leads && raft.commit_to_current_term(),
        }
    }

    /// Whether this member and `other` together form a majority of the voters.
    pub fn is_majority_with(&self, other: u64) -> bool {
        let voters = &self.node.store().configuration.voters;
        // Two voters are a majority of at most three.
        voters.len() <= 3 && voters.contains(&self.node.raft.id) && voters.contains(&other)
    }

    /// Whether there is no other member.
    pub fn is_alone(&self) -> bool {
        let configuration = &self.node.store().configuration;
        configuration.voters == [self.node.raft.id] && configuration.learners.is_empty()
    }

    /// Returns the other members, sorted by id. Their progress is meaningful only on the leader.
    pub fn followers(&self) -> Vec<Follower> {
        let raft = &self.node.raft;
        let voters = &self.node.store().configuration.voters;
        let others = raft.prs().iter().filter(|(id, _)| **id != raft.id);
        let mut followers: Vec<_> = others
            .map(|(&id, progress)| Follower {
                id,
                votes: voters.contains(&id),
                matched: progress.matched,
                // Responses that are older than an election timeout are removed from this map.
                is_active: self.responded_at.contains_key(&id),
            })
            .collect();
        followers.sort_by_key(|follower| follower.id);
        followers
    }

    /// The newest entry that is durable at `member`, as the leader knows it.
    pub fn matched(&self, member: u64) -> Option<u64> {
        self.node.raft.prs().get(member).map(|progress| progress.matched)
    }

    /// The newest entry that is durable at every member, as the leader knows it. This includes the
    /// leader: followers may have synced entries that the leader would still lose in a crash.
    pub fn durable_everywhere(&self) -> u64 {
        let members = self.node.raft.prs().iter();
        members.map(|(_, progress)| progress.matched).min().unwrap_or_default()
    }

    /// The newest entry that is durable in the log of this member.
    pub fn durable(&self) -> u64 {
        self.node.raft.raft_log.persisted
    }

    /// The oldest entry that the log still has.
    pub fn first_index(&self) -> u64 {
        self.node.raft.raft_log.first_index()
    }

    /// The newest entry of the log.
    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Whether the log has this entry.
    pub fn has_entry(&self, entry: LogPosition) -> bool {
        self.node.raft.raft_log.match_term(entry.index, entry.term)
    }

    /// The term of the newest entry of the log.
    pub fn last_term(&self) -> u64 {
        self.node.raft.raft_log.last_term()
    }

    /// The approximate size of the log in bytes, without compression.
    pub fn log_bytes(&self) -> u64 {
        self.node.store().store.bytes()
    }
}
