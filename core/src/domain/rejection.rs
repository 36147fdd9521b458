//! Refusals that every member agrees on.

/// A refusal: the outcome of a command, the same on every member. Never a fault.
///
/// The texts that clients see are in `api/status.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("revision {asked} is compacted: the oldest readable one is {compacted}")]
    Compacted { asked: i64, compacted: i64 },
    #[error("revision {asked} is in the future: the newest is {current}")]
    FutureRevision { asked: i64, current: i64 },
    #[error("key not found")]
    KeyNotFound,
    #[error("lease {0} not found")]
    LeaseNotFound(i64),
    #[error("lease {0} exists already")]
    LeaseExists(i64),
    #[error("the alarm NOSPACE is raised")]
    NoSpace,
    #[error("the alarm CORRUPT is raised")]
    Corrupt,
    #[error("the member exists already, or was removed")]
    MemberExists,
    #[error("another member has this peer URL")]
    PeerUrlExists,
    #[error("member not found")]
    MemberNotFound,
    #[error("the member is not a learner")]
    NotLearner,
    #[error("there is a learner already")]
    TooManyLearners,
    #[error("there are seven voters already")]
    TooManyVoters,
    #[error("the only voter cannot be removed")]
    LastVoter,
}
