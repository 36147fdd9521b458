//! The one table of errors for clients: gRPC codes and texts. Clients recognise etcd's errors by
//! their exact text; `tests/e2e/compat/errors.rs` compares them with etcd's. Texts that begin
//! with `metastore:` are our own.

use metastore_domain::Rejection;
use metastore_domain::rejection::AuthError;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

/// An error with a fixed text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StaticStatus {
    pub code: Code,
    pub text: &'static str,
}

const fn fixed(code: Code, text: &'static str) -> StaticStatus {
    StaticStatus { code, text }
}

pub const EMPTY_KEY: StaticStatus = fixed(Code::InvalidArgument, "etcdserver: key is not provided");
pub const KEY_NOT_FOUND: StaticStatus = fixed(Code::InvalidArgument, "etcdserver: key not found");
pub const VALUE_PROVIDED: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: value is provided");
pub const LEASE_PROVIDED: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: lease is provided");
pub const TOO_MANY_OPERATIONS: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: too many operations in txn request");
/// All writes wait while a transaction is evaluated, so the number of keys that it compares is
/// limited. etcd has no such limit.
pub const TOO_MUCH_COMPARED: StaticStatus = fixed(
    Code::InvalidArgument,
    "metastore: the compares in txn request look at more than 2,000,000 keys; compare fewer keys",
);
pub const DUPLICATE_KEY: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: duplicate key given in txn request");
pub const INVALID_SORT: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: invalid sort option");
pub const REQUEST_TOO_LARGE: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: request is too large");
pub const COMPACTED: StaticStatus =
    fixed(Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted");
/// The request was applied, so the code must not suggest a refusal. Clients treat Unavailable as an
/// unknown outcome.
pub const RESPONSE_COMPACTED: StaticStatus = fixed(
    Code::Unavailable,
    "metastore: the request was applied, but the keys of its response were compacted before they were sent",
);
pub const FUTURE_REVISION: StaticStatus =
    fixed(Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision");
pub const NO_SPACE: StaticStatus =
    fixed(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");
pub const LEASE_NOT_FOUND: StaticStatus =
    fixed(Code::NotFound, "etcdserver: requested lease not found");
pub const LEASE_EXISTS: StaticStatus =
    fixed(Code::FailedPrecondition, "etcdserver: lease already exists");
pub const LEASE_TTL_TOO_LARGE: StaticStatus =
    fixed(Code::OutOfRange, "etcdserver: too large lease TTL");
pub const LEASE_KEYS_CHANGED: StaticStatus = fixed(
    Code::Unavailable,
    "metastore: the keys of the lease have changed while they were sent; ask again",
);
pub const CORRUPT: StaticStatus = fixed(Code::DataLoss, "etcdserver: corrupt cluster");
pub const NO_LEADER: StaticStatus = fixed(Code::Unavailable, "etcdserver: no leader");
pub const STOPPED: StaticStatus = fixed(Code::Unavailable, "etcdserver: server stopped");
pub const TIMED_OUT: StaticStatus = fixed(Code::Unavailable, "etcdserver: request timed out");
pub const LEADER_FAILED: StaticStatus = fixed(
    Code::Unavailable,
    "etcdserver: request timed out, possibly due to previous leader failure",
);
pub const CONNECTION_LOST: StaticStatus =
    fixed(Code::Unavailable, "etcdserver: request timed out, possibly due to connection lost");
/// etcd's server sends this text with the code Unknown. The code differs here, because retry
/// policies need ResourceExhausted.
pub const TOO_MANY_REQUESTS: StaticStatus =
    fixed(Code::ResourceExhausted, "etcdserver: too many requests");
/// The client has cancelled the call.
pub const CANCELLED: StaticStatus = fixed(Code::Cancelled, "context canceled");
pub const DEADLINE_EXCEEDED: StaticStatus =
    fixed(Code::DeadlineExceeded, "context deadline exceeded");
pub const REQUEST_UNFINISHED: StaticStatus = fixed(
    Code::DeadlineExceeded,
    "metastore: the rest of the request did not arrive for 10 s; send the request again",
);
pub const TOO_MUCH_UNAUTHENTICATED: StaticStatus = fixed(
    Code::ResourceExhausted,
    "metastore: requests without a valid user hold too much memory; log in, or send fewer at a time",
);
pub const TOO_MANY_STREAMS: StaticStatus = fixed(
    Code::ResourceExhausted,
    "metastore: the open calls of this client hold too much memory; close some streams, or send less \
     metadata",
);
pub const REQUEST_STALLED: StaticStatus = fixed(
    Code::ResourceExhausted,
    "metastore: the request arrives too slowly, and other requests need its memory; send it again",
);
pub const TOO_MANY_WATCHERS: StaticStatus = fixed(
    Code::ResourceExhausted,
    "metastore: there is no memory for another watch; cancel some watches, or use another member",
);
pub const TOO_MANY_CONNECTIONS: StaticStatus = fixed(
    Code::Unavailable,
    "metastore: this member has reached its limit of connections; use another member",
);
pub const RESPONSE_WITHOUT_MEMORY: StaticStatus = fixed(
    Code::Unavailable,
    "metastore: the request was applied, but there is no memory for its response",
);
pub const PERMISSION_NOT_GIVEN: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: permission not given");
/// etcd has no such limit.
pub const NAME_TOO_LONG: StaticStatus = fixed(
    Code::InvalidArgument,
    "metastore: the user name has more than 1,024 bytes; choose a shorter one",
);
/// A snapshot in etcd's format cannot contain a longer name.
pub const ROLE_NAME_TOO_LONG: StaticStatus = fixed(
    Code::InvalidArgument,
    "metastore: the role name has more than 32,768 bytes; choose a shorter one",
);
pub const PASSWORD_TOO_LONG: StaticStatus =
    fixed(Code::Unknown, "bcrypt: password length exceeds 72 bytes");
pub const NOT_A_HASH: StaticStatus = fixed(
    Code::InvalidArgument,
    "metastore: hashedPassword is not a bcrypt hash in base64; give one, or a password",
);
pub const VERIFY_ONLY: StaticStatus =
    fixed(Code::Unknown, "auth: token signing attempted with verify-only key");

pub const SESSION_EXPIRED: StaticStatus = fixed(Code::Unknown, "mutex: session is expired");
pub const NOT_ELECTED: StaticStatus = fixed(Code::Unknown, "election: not leader");
pub const NONE_ELECTED: StaticStatus = fixed(Code::Unknown, "election: no leader");
pub const NO_LEADER_KEY: StaticStatus = fixed(Code::Unknown, "\"leader\" field must be provided");

pub const UNKNOWN_METHOD: StaticStatus = fixed(Code::Unknown, "etcdserver: unknown method");
pub const DOWNGRADE_FORMAT: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: wrong downgrade target version format");
pub const DOWNGRADE_TARGET: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: invalid downgrade target version");

pub const MEMBER_EXISTS: StaticStatus =
    fixed(Code::FailedPrecondition, "etcdserver: member ID already exist");
pub const PEER_URL_EXISTS: StaticStatus =
    fixed(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
pub const MEMBER_NOT_FOUND: StaticStatus = fixed(Code::NotFound, "etcdserver: member not found");
pub const BAD_MEMBER_URLS: StaticStatus =
    fixed(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
/// etcd has no such limit.
pub const MEMBER_URLS_TOO_LONG: StaticStatus = fixed(
    Code::InvalidArgument,
    "metastore: the peer URLs have more than 4,096 bytes in total; give fewer or shorter ones",
);
/// etcd's server sends this text with the code Unknown.
pub const TOO_FEW_STARTED: StaticStatus =
    fixed(Code::Unknown, "etcdserver: re-configuration failed due to not enough started members");
pub const UNHEALTHY: StaticStatus = fixed(Code::Unavailable, "etcdserver: unhealthy cluster");
pub const NOT_LEARNER: StaticStatus =
    fixed(Code::FailedPrecondition, "etcdserver: can only promote a learner member");
pub const LEARNER_NOT_READY: StaticStatus = fixed(
    Code::FailedPrecondition,
    "etcdserver: can only promote a learner member which is in sync with leader",
);
pub const TOO_MANY_LEARNERS: StaticStatus =
    fixed(Code::FailedPrecondition, "etcdserver: too many learner members in cluster");
/// etcd has no such limit.
pub const TOO_MANY_VOTERS: StaticStatus = fixed(
    Code::FailedPrecondition,
    "metastore: the cluster has seven voting members already; remove one first",
);
pub const NOT_FOR_LEARNER: StaticStatus =
    fixed(Code::FailedPrecondition, "etcdserver: rpc not supported for learner");
pub const NOT_LEADER: StaticStatus = fixed(Code::FailedPrecondition, "etcdserver: not leader");
pub const BAD_TRANSFEREE: StaticStatus =
    fixed(Code::FailedPrecondition, "etcdserver: bad leader transferee");
pub const TRANSFER_TOO_LONG: StaticStatus =
    fixed(Code::Unknown, "etcdserver: request timed out, leader transfer took too long");

// The following errors concern a *standby*, which is a live read-only copy of another cluster, its
// *source*. In a *take-over*, the standby replaces its source.

pub const STANDBY_WRITE: StaticStatus = fixed(
    Code::FailedPrecondition,
    "metastore: this cluster is a read-only standby; send writes to its source",
);
pub const STANDBY_READ: StaticStatus = fixed(
    Code::FailedPrecondition,
    "metastore: this cluster is a read-only standby, and cannot serve linearizable reads; make the \
     read serializable (etcdctl --consistency=s), or send it to the source",
);
pub const USERS_AT_SOURCE: StaticStatus = fixed(
    Code::FailedPrecondition,
    "metastore: a standby does not forward changes of users and roles; send them to its source",
);
pub const NOT_FOLLOWING: StaticStatus = fixed(
    Code::FailedPrecondition,
    "metastore: this standby has stopped or paused following, so it forwards no requests; send them \
     to its source",
);
/// The request was applied, so the code must not suggest a refusal. Clients treat Unavailable as an
/// unknown outcome.
pub const RESPONSE_LOST: StaticStatus = fixed(
    Code::Unavailable,
    "metastore: the source has applied the request, but this standby has no space for its response",
);
const TAKE_OVER_UNFINISHED: StaticStatus = fixed(
    Code::FailedPrecondition,
    "metastore: users and roles cannot be changed until the take-over has finished; try again later",
);
/// Only the leader of a standby gets this, never a client.
pub const OUT_OF_ORDER: StaticStatus =
    fixed(Code::Aborted, "metastore: the change of the source does not follow the standby's state");

impl StaticStatus {
    /// Whether `status`, which another process has sent, is this error. Errors that arise in this
    /// process are matched by their types instead.
    pub fn is(self, status: &Status) -> bool {
        self.code == status.code() && self.text == status.message()
    }
}

impl From<StaticStatus> for Status {
    fn from(known: StaticStatus) -> Self {
        Self::new(known.code, known.text)
    }
}

/// Returns the error for a command that the state machine has rejected.
pub fn rejected(rejection: Rejection) -> Status {
    let known = match rejection {
        Rejection::Compacted { .. } => COMPACTED,
        Rejection::FutureRevision { .. } => FUTURE_REVISION,
        Rejection::KeyNotFound => KEY_NOT_FOUND,
        Rejection::LeaseNotFound(_) => LEASE_NOT_FOUND,
        Rejection::LeaseExists(_) => LEASE_EXISTS,
        Rejection::NoSpace => NO_SPACE,
        Rejection::Corrupt => CORRUPT,
        Rejection::MemberExists => MEMBER_EXISTS,
        Rejection::PeerUrlExists => PEER_URL_EXISTS,
        Rejection::MemberNotFound => MEMBER_NOT_FOUND,
        Rejection::NotLearner => NOT_LEARNER,
        Rejection::TooManyLearners => TOO_MANY_LEARNERS,
        Rejection::TooManyVoters => TOO_MANY_VOTERS,
        Rejection::LastVoter => TOO_FEW_STARTED,
        Rejection::Standby => STANDBY_WRITE,
        Rejection::Settling => TAKE_OVER_UNFINISHED,
        Rejection::OutOfOrder => OUT_OF_ORDER,
        Rejection::Auth(error) => auth(error),
    };
    known.into()
}

/// Returns the error for a caller that lacks a permission, or for a refused change of users or
/// roles.
pub fn auth(error: AuthError) -> StaticStatus {
    let invalid = |text| fixed(Code::InvalidArgument, text);
    let failed = |text| fixed(Code::FailedPrecondition, text);
    match error {
        AuthError::UserEmpty => invalid("etcdserver: user name is empty"),
        AuthError::InvalidToken => fixed(Code::Unauthenticated, "etcdserver: invalid auth token"),
        AuthError::OldRevision => invalid("etcdserver: revision of auth store is old"),
        AuthError::Denied => fixed(Code::PermissionDenied, "etcdserver: permission denied"),
        AuthError::LoginFailed => {
            invalid("etcdserver: authentication failed, invalid user ID or password")
        }
        AuthError::NoPassword => fixed(
            Code::Unknown,
            "auth: authentication failed, password was given for no password user",
        ),
        AuthError::NotEnabled => failed("etcdserver: authentication is not enabled"),
        AuthError::UserExists => failed("etcdserver: user name already exists"),
        AuthError::UserNotFound => failed("etcdserver: user name not found"),
        AuthError::RoleEmpty => invalid("etcdserver: role name is empty"),
        AuthError::RoleExists => failed("etcdserver: role name already exists"),
        AuthError::RoleNotFound => failed("etcdserver: role name not found"),
        AuthError::RoleNotGranted => failed("etcdserver: role is not granted to the user"),
        AuthError::PermissionNotGranted => {
            failed("etcdserver: permission is not granted to the role")
        }
        AuthError::NoRootUser => failed("etcdserver: root user does not exist"),
        AuthError::NoRootRole => failed("etcdserver: root user does not have root role"),
        AuthError::Invalid => invalid("etcdserver: invalid auth management"),
        AuthError::TooLarge => fixed(
            Code::ResourceExhausted,
            "metastore: users, roles and their permissions would take more than 64 MiB; remove some",
        ),
    }
}

/// The `cancel_reason` of a watcher that gets this error. etcd's Go client matches this text.
pub fn cancel_reason(StaticStatus { code, text }: StaticStatus) -> String {
    format!("rpc error: code = {code:?} desc = {text}")
}

/// Builds the error for a call that this member cannot serve now, but another member can. etcd's Go
/// client retries the call at another member, unless the call is a write.
pub fn unfit(why: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("metastore: {why}; ask another member"))
}

/// Like [`unfit`], but for a write that has had no effect. etcd's Go client retries a write only
/// after exactly this text, so the reason is sent in the metadata.
pub fn unfit_to_write(why: impl std::fmt::Display) -> Status {
    let mut metadata = MetadataMap::new();
    if let Ok(reason) = why.to_string().parse() {
        metadata.insert("metastore-reason", reason);
    }
    Status::with_metadata(Code::Unavailable, "there is no connection available", metadata)
}
