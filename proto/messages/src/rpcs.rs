//! The table of all RPCs on the client port: etcd's RPCs, and two with which a standby cluster
//! takes over from this one. Core has a handler for each (`core/src/api/router.rs`), and rate
//! limits refer to RPCs by these names.

/// One RPC. Service, method and kind are its labels in the gRPC metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rpc {
    pub service: &'static str,
    pub method: &'static str,
    pub kind: Kind,
    /// The class by which rate limits select the RPC. A transaction that only reads is a read,
    /// although the table says `Write`.
    pub class: Class,
    pub right: Right,
}

/// The right that a caller needs while authentication is enabled. Core checks it before the handler
/// runs. If the right depends on the content of the request, the handler checks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Nothing.
    Open,
    /// Any authenticated user. Raising or clearing an alarm additionally requires the role root.
    User,
    /// Permissions for the keys that the request reads or writes.
    Keys,
    /// The role root, unless the request is about the caller's own user or role.
    RootOrSelf,
    Root,
}

/// A group of RPCs that one rate limit can cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Read,
    Write,
    /// New watchers. Their events are never limited.
    Watch,
    Lease,
    Auth,
    /// Never rate-limited: these calls keep leases alive, free space, or let operators monitor the
    /// store.
    Free,
}

impl Class {
    /// The classes that a limit can name.
    pub const LIMITED: [Self; 5] = [Self::Read, Self::Write, Self::Watch, Self::Lease, Self::Auth];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Watch => "watch",
            Self::Lease => "lease",
            Self::Auth => "auth",
            Self::Free => "free",
        }
    }
}

/// How many messages each side sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Unary,
    ServerStream,
    BidiStream,
}

impl Kind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BidiStream => "bidi_stream",
        }
    }
}

impl Rpc {
    /// Whether a call ends by itself, without a further message from the client. During shutdown, a
    /// member waits for such calls to finish.
    pub fn is_finite(&self) -> bool {
        self.kind == Kind::Unary || self.method == "RangeStream"
    }
}

const fn rpc(
    service: &'static str,
    method: &'static str,
    kind: Kind,
    class: Class,
    right: Right,
) -> Rpc {
    Rpc { service, method, kind, class, right }
}

pub const KV: &str = "etcdserverpb.KV";
pub const WATCH: &str = "etcdserverpb.Watch";
pub const LEASE: &str = "etcdserverpb.Lease";
pub const CLUSTER: &str = "etcdserverpb.Cluster";
pub const MAINTENANCE: &str = "etcdserverpb.Maintenance";
pub const AUTH: &str = "etcdserverpb.Auth";
pub const LOCK: &str = "v3lockpb.Lock";
pub const ELECTION: &str = "v3electionpb.Election";
pub const HEALTH: &str = "grpc.health.v1.Health";
/// The only service that etcd lacks.
pub const SOURCE: &str = "metastore.source.v1.Source";

/// The most frequent RPCs come first, because the table is searched linearly.
pub static RPCS: &[Rpc] = &[
    rpc(KV, "Range", Kind::Unary, Class::Read, Right::Keys),
    rpc(KV, "Put", Kind::Unary, Class::Write, Right::Keys),
    rpc(KV, "Txn", Kind::Unary, Class::Write, Right::Keys),
    rpc(KV, "DeleteRange", Kind::Unary, Class::Write, Right::Keys),
    rpc(KV, "Compact", Kind::Unary, Class::Free, Right::Root),
    rpc(KV, "RangeStream", Kind::ServerStream, Class::Read, Right::Keys),
    rpc(WATCH, "Watch", Kind::BidiStream, Class::Watch, Right::Keys),
    rpc(LEASE, "LeaseGrant", Kind::Unary, Class::Lease, Right::User),
    rpc(LEASE, "LeaseRevoke", Kind::Unary, Class::Free, Right::Keys),
    rpc(LEASE, "LeaseKeepAlive", Kind::BidiStream, Class::Free, Right::Keys),
    rpc(LEASE, "LeaseTimeToLive", Kind::Unary, Class::Lease, Right::Keys),
    rpc(LEASE, "LeaseLeases", Kind::Unary, Class::Lease, Right::Keys),
    rpc(CLUSTER, "MemberList", Kind::Unary, Class::Read, Right::User),
    rpc(CLUSTER, "MemberAdd", Kind::Unary, Class::Write, Right::Root),
    rpc(CLUSTER, "MemberRemove", Kind::Unary, Class::Write, Right::Root),
    rpc(CLUSTER, "MemberUpdate", Kind::Unary, Class::Write, Right::Root),
    rpc(CLUSTER, "MemberPromote", Kind::Unary, Class::Write, Right::Root),
    rpc(MAINTENANCE, "Status", Kind::Unary, Class::Read, Right::User),
    rpc(MAINTENANCE, "Alarm", Kind::Unary, Class::Free, Right::User),
    rpc(MAINTENANCE, "Defragment", Kind::Unary, Class::Read, Right::Root),
    rpc(MAINTENANCE, "Hash", Kind::Unary, Class::Read, Right::Root),
    rpc(MAINTENANCE, "HashKV", Kind::Unary, Class::Read, Right::Root),
    rpc(MAINTENANCE, "Snapshot", Kind::ServerStream, Class::Read, Right::Root),
    rpc(MAINTENANCE, "MoveLeader", Kind::Unary, Class::Write, Right::Root),
    rpc(MAINTENANCE, "Downgrade", Kind::Unary, Class::Write, Right::Root),
    rpc(HEALTH, "Check", Kind::Unary, Class::Free, Right::Open),
    rpc(HEALTH, "Watch", Kind::ServerStream, Class::Free, Right::Open),
    rpc(AUTH, "AuthEnable", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "AuthDisable", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "AuthStatus", Kind::Unary, Class::Auth, Right::Open),
    rpc(AUTH, "Authenticate", Kind::Unary, Class::Auth, Right::Open),
    rpc(AUTH, "UserAdd", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "UserGet", Kind::Unary, Class::Auth, Right::RootOrSelf),
    rpc(AUTH, "UserList", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "UserDelete", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "UserChangePassword", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "UserGrantRole", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "UserRevokeRole", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "RoleAdd", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "RoleGet", Kind::Unary, Class::Auth, Right::RootOrSelf),
    rpc(AUTH, "RoleList", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "RoleDelete", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "RoleGrantPermission", Kind::Unary, Class::Auth, Right::Root),
    rpc(AUTH, "RoleRevokePermission", Kind::Unary, Class::Auth, Right::Root),
    rpc(LOCK, "Lock", Kind::Unary, Class::Write, Right::Keys),
    rpc(LOCK, "Unlock", Kind::Unary, Class::Write, Right::Keys),
    rpc(ELECTION, "Campaign", Kind::Unary, Class::Write, Right::Keys),
    rpc(ELECTION, "Proclaim", Kind::Unary, Class::Write, Right::Keys),
    rpc(ELECTION, "Leader", Kind::Unary, Class::Read, Right::Keys),
    rpc(ELECTION, "Observe", Kind::ServerStream, Class::Read, Right::Keys),
    rpc(ELECTION, "Resign", Kind::Unary, Class::Write, Right::Keys),
    rpc(SOURCE, "Describe", Kind::Unary, Class::Free, Right::Root),
    rpc(SOURCE, "HandOver", Kind::Unary, Class::Free, Right::Root),
];
