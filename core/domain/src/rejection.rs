//! Refusals that every member agrees on.

/// The reason why a command was refused. It is a normal outcome, which is the same on every member.
/// Unlike a fault, it does not stop the member.
///
/// Clients do not see these texts, but the gRPC statuses to which core maps the variants.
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
    #[error("the cluster is a read-only standby")]
    Standby,
    /// The cluster has just taken over, and still copies the last changes of users from its former
    /// source.
    #[error("users cannot be changed until the take-over has finished")]
    Settling,
    /// A standby's leader proposes commands to copy its source, or to take over from it. Such a
    /// command is refused if it is a duplicate or outdated, or if the standby has stopped
    /// following.
    #[error("the change of the source does not follow the state of this cluster")]
    OutOfOrder,
    #[error(transparent)]
    Auth(#[from] AuthError),
}

/// Why a caller may not make a request, or why users and roles cannot change as asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum AuthError {
    /// This is also returned for a call without an identity.
    #[error("user name is empty")]
    UserEmpty,
    #[error("invalid auth token")]
    InvalidToken,
    #[error("the token is older than its user's password")]
    OldRevision,
    #[error("permission denied")]
    Denied,
    #[error("unknown user, or wrong password")]
    LoginFailed,
    #[error("the user has no password")]
    NoPassword,
    #[error("authentication is not enabled")]
    NotEnabled,
    #[error("user name already exists")]
    UserExists,
    #[error("user name not found")]
    UserNotFound,
    #[error("role name is empty")]
    RoleEmpty,
    #[error("role name already exists")]
    RoleExists,
    #[error("role name not found")]
    RoleNotFound,
    #[error("role is not granted to the user")]
    RoleNotGranted,
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    #[error("root user does not exist")]
    NoRootUser,
    #[error("root user does not have root role")]
    NoRootRole,
    #[error("invalid auth management")]
    Invalid,
    #[error("users and roles would take too much memory")]
    TooLarge,
}
