//! Every RPC, called with every kind of identity: who is refused, with which code and text.

use metastore_messages::authpb::permission::Type;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::rpcs::{
    AUTH, CLUSTER, HEALTH, KV, LEASE, MAINTENANCE, RPCS, Rpc, SOURCE, WATCH,
};
use metastore_messages::{v3electionpb as election, v3lockpb as lock};
use metastore_tests::client::requests::{
    Operation, branches, bytes, delete, key, missing, put, txn, watch,
};
use pb::alarm_request::AlarmAction;
use prost::Message;
use tonic::Code;

use crate::harness::caller::{Caller, ENDED};
use crate::harness::refusals::{DENIED, INVALID_TOKEN, NO_NAME, NO_USER, Refusal, cancel_reason};
use crate::harness::server::{Server, Site, is_etcd};
use crate::harness::users::{
    credentials, grant, named, new_password, new_user, on_prefix, password, revocation, user_role,
};

/// The roles cover the keys below `app/`.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Who {
    NoToken,
    WrongToken,
    NoRoles,
    Reader,
    /// It may write, and not read.
    Writer,
    /// Its CommonName is a user that may read and write.
    Certificate,
    /// Its CommonName is no user.
    UnknownCertificate,
    Root,
}

/// Root is last, so that what it changes is there for all others.
const EVERYONE: [Who; 8] = [
    Who::NoToken,
    Who::WrongToken,
    Who::NoRoles,
    Who::Reader,
    Who::Writer,
    Who::Certificate,
    Who::UnknownCertificate,
    Who::Root,
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Right {
    /// No token is looked at.
    Open,
    /// No token is needed, but a wrong one is refused.
    OpenButForWrongTokens,
    AnyUser,
    Read,
    Write,
    ReadWrite,
    /// A key that no role covers.
    OtherKey,
    /// Root, or the reader: the request is about its user or its role.
    OfReader,
    Root,
}

impl Right {
    fn refusal(self, who: Who) -> Option<Refusal> {
        let has_it = match (self, who) {
            (Self::Open, _) | (_, Who::Root) => true,
            (_, Who::WrongToken) => return Some(INVALID_TOKEN),
            (Self::OpenButForWrongTokens, _) => true,
            (_, Who::NoToken) => return Some(NO_NAME),
            // A difference: etcd takes every CommonName for some user.
            (Self::AnyUser, Who::UnknownCertificate) => is_etcd(),
            (Self::Root | Self::OfReader, Who::UnknownCertificate) => {
                return Some(NO_USER);
            }
            (Self::AnyUser, _) => true,
            (Self::Read, _) => matches!(who, Who::Reader | Who::Certificate),
            (Self::Write, _) => matches!(who, Who::Writer | Who::Certificate),
            (Self::ReadWrite, _) => who == Who::Certificate,
            (Self::OfReader, _) => who == Who::Reader,
            (Self::OtherKey | Self::Root, _) => false,
        };
        (!has_it).then_some(DENIED)
    }
}

/// A request, the right that it needs, and its answer to a caller with that right.
struct Row {
    right: Right,
    request: Vec<u8>,
    answer: Option<Refusal>,
}

fn row(right: Right, request: impl Message) -> Row {
    Row { right, request: request.encode_to_vec(), answer: None }
}

impl Row {
    fn answered(self, code: Code, text: &'static str) -> Self {
        Self { answer: Some((code, text)), ..self }
    }
}

/// Lock and Election.
fn is_recipe(rpc: &Rpc) -> bool {
    rpc.service.starts_with("v3")
}

/// What the requests refer to.
struct Fixture {
    member: pb::Member,
    /// It has a key below `app/`.
    lease: i64,
    /// The revision of the key with which a candidate leads `app/vote`.
    elected: i64,
}

impl Fixture {
    /// `None`: the matrix lacks this RPC.
    fn rows(&self, rpc: &Rpc) -> Option<Vec<Row>> {
        match rpc.service {
            KV | WATCH => of_keys(rpc.method),
            LEASE => self.of_leases(rpc.method),
            CLUSTER | MAINTENANCE => self.of_members(rpc.method),
            AUTH => of_auth(rpc.method),
            HEALTH => ["Check", "Watch"].contains(&rpc.method).then(|| vec![row(Right::Open, ())]),
            _ => self.of_recipes(rpc.method),
        }
    }

    fn of_leases(&self, method: &str) -> Option<Vec<Row>> {
        let id = self.lease;
        Some(match method {
            "LeaseGrant" => vec![row(Right::AnyUser, pb::LeaseGrantRequest { ttl: 600, id: 0 })],
            "LeaseRevoke" => vec![row(Right::Write, pb::LeaseRevokeRequest { id })],
            "LeaseKeepAlive" => vec![row(Right::Write, pb::LeaseKeepAliveRequest { id })],
            "LeaseTimeToLive" => vec![
                row(Right::AnyUser, pb::LeaseTimeToLiveRequest { id, keys: false }),
                row(Right::Read, pb::LeaseTimeToLiveRequest { id, keys: true }),
            ],
            "LeaseLeases" => vec![row(Right::Read, ())],
            _ => return None,
        })
    }

    fn of_members(&self, method: &str) -> Option<Vec<Row>> {
        let id = self.member.id;
        let peer_ur_ls = self.member.peer_ur_ls.clone();
        let alarm = |action: AlarmAction, alarm: pb::AlarmType| pb::AlarmRequest {
            action: action.into(),
            member_id: id,
            alarm: alarm.into(),
        };
        let of_no_member = |row: Row| row.answered(Code::NotFound, "etcdserver: member not found");
        Some(match method {
            "MemberList" | "Status" => vec![row(Right::AnyUser, ())],
            "MemberAdd" => vec![
                row(Right::Root, pb::MemberAddRequest { peer_ur_ls, is_learner: true })
                    .answered(Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
            ],
            "MemberRemove" => {
                vec![of_no_member(row(Right::Root, pb::MemberRemoveRequest { id: 7 }))]
            }
            "MemberUpdate" => vec![row(Right::Root, pb::MemberUpdateRequest { id, peer_ur_ls })],
            "MemberPromote" => {
                vec![of_no_member(row(Right::Root, pb::MemberPromoteRequest { id: 7 }))]
            }
            "Alarm" => vec![
                row(Right::AnyUser, alarm(AlarmAction::Get, pb::AlarmType::None)),
                row(Right::Root, alarm(AlarmAction::Activate, pb::AlarmType::None)),
                row(Right::Root, alarm(AlarmAction::Deactivate, pb::AlarmType::Nospace)),
            ],
            "Defragment" | "Hash" | "HashKV" | "Snapshot" => vec![row(Right::Root, ())],
            "MoveLeader" => vec![row(Right::Root, pb::MoveLeaderRequest { target_id: id })],
            "Downgrade" => vec![
                row(Right::Root, pb::DowngradeRequest { action: 0, version: "3.0".into() })
                    .answered(
                        Code::InvalidArgument,
                        "etcdserver: invalid downgrade target version",
                    ),
            ],
            _ => return None,
        })
    }

    fn of_recipes(&self, method: &str) -> Option<Vec<Row>> {
        let lease = self.lease;
        let name = bytes("app/vote");
        let key = bytes("app/vote/1");
        let rev = self.elected;
        let leader = Some(election::LeaderKey { name: name.clone(), key, rev, lease: 0 });
        let free = bytes(format!("app/free-{lease}"));
        let value = bytes("1");
        let row = match method {
            "Lock" => row(Right::ReadWrite, lock::LockRequest { name: free, lease }),
            "Unlock" => row(Right::Write, lock::UnlockRequest { key: free }),
            "Campaign" => {
                row(Right::ReadWrite, election::CampaignRequest { name: free, lease, value })
            }
            "Proclaim" => row(Right::ReadWrite, election::ProclaimRequest { leader, value }),
            "Leader" | "Observe" => row(Right::Read, election::LeaderRequest { name }),
            "Resign" => row(Right::ReadWrite, election::ResignRequest { leader }),
            _ => return None,
        };
        Some(vec![row])
    }
}

fn of_keys(method: &str) -> Option<Vec<Row>> {
    Some(match method {
        "Range" | "RangeStream" => vec![row(Right::Read, key("app/a"))],
        "Put" => vec![
            row(Right::Write, put("app/a", "1")),
            row(Right::ReadWrite, pb::PutRequest { prev_kv: true, ..put("app/a", "1") }),
            row(Right::OtherKey, put("other", "1")),
        ],
        "DeleteRange" => vec![
            row(Right::Write, delete("app/a")),
            row(Right::ReadWrite, pb::DeleteRangeRequest { prev_kv: true, ..delete("app/a") }),
        ],
        "Txn" => vec![
            row(Right::Read, txn([key("app/a").op()])),
            row(Right::Write, txn([put("app/a", "1").op()])),
            row(Right::ReadWrite, branches([missing("app/a")], [put("app/a", "1").op()], [])),
        ],
        "Compact" => vec![row(Right::Root, pb::CompactionRequest { revision: 2, physical: false })],
        "Watch" => vec![row(Right::Read, watch("app/a"))],
        _ => return None,
    })
}

fn of_auth(method: &str) -> Option<Vec<Row>> {
    let extra = || on_prefix(Type::Read, "extra/");
    Some(match method {
        "AuthEnable" | "AuthDisable" | "UserList" | "RoleList" => vec![row(Right::Root, ())],
        "AuthStatus" => vec![row(Right::OpenButForWrongTokens, ())],
        "Authenticate" => vec![row(Right::Open, credentials("other", &password("other")))],
        "UserAdd" => vec![row(Right::Root, new_user("spare", "secret"))],
        "UserGet" | "RoleGet" => {
            vec![row(Right::OfReader, named("reader")), row(Right::Root, named("other"))]
        }
        "UserDelete" | "RoleAdd" | "RoleDelete" => vec![row(Right::Root, named("spare"))],
        "UserChangePassword" => vec![
            row(Right::Root, new_password("other", "secret")),
            // Not even one's own.
            row(Right::Root, new_password("reader", &password("reader"))),
        ],
        "UserGrantRole" | "UserRevokeRole" => vec![row(Right::Root, user_role("other", "reader"))],
        "RoleGrantPermission" => vec![row(Right::Root, grant("other", extra()))],
        "RoleRevokePermission" => vec![row(Right::Root, revocation("other", extra()))],
        _ => return None,
    })
}

struct Matrix {
    server: Server,
    site: Site,
}

impl Matrix {
    async fn start() -> Self {
        let site = Site::new();
        let server = Server::launch(&["http", "https"], &site.demanding()).ready_for(None).await;
        let root = server.caller().enable_auth().await;
        root.ask("UserAdd", new_user("idle", &password("idle"))).await.unwrap();
        root.add_user("other", &[]).await;
        root.add_user("reader", &[on_prefix(Type::Read, "app/")]).await;
        root.add_user("writer", &[on_prefix(Type::Write, "app/")]).await;
        root.add_certified("certified", &[on_prefix(Type::Readwrite, "app/")]).await;
        Self { server, site }
    }

    async fn caller(&self, who: Who) -> Caller {
        let certified = |name| self.server.dial.with_tls(self.site.client(name)).caller();
        let anonymous = self.server.caller();
        match who {
            Who::NoToken => anonymous,
            Who::WrongToken => anonymous.with_token("wrongwrongwrongw.1"),
            Who::NoRoles => anonymous.login("idle").await,
            Who::Reader => anonymous.login("reader").await,
            Who::Writer => anonymous.login("writer").await,
            Who::Certificate => certified("certified"),
            Who::UnknownCertificate => certified("stranger"),
            Who::Root => anonymous.login("root").await,
        }
    }

    async fn fixture(&self) -> Fixture {
        // A row has turned auth off.
        self.server.caller().ask("AuthEnable", ()).await.ok();
        let root = self.caller(Who::Root).await;
        root.ask("DeleteRange", delete("app/vote/1")).await.unwrap();
        Fixture {
            member: root.members().await.unwrap().remove(0),
            lease: root.lease_with("app/leased", 600).await,
            elected: root.set("app/vote/1", "leads").await.unwrap(),
        }
    }

    /// A description of each answer that is not the expected one.
    async fn differences(&self, rpc: &Rpc) -> Vec<String> {
        let mut fixture = self.fixture().await;
        let rows = fixture.rows(rpc).unwrap_or_else(|| panic!("the matrix lacks {rpc:?}")).len();
        let mut found = Vec::new();
        for (index, who) in (0..rows).flat_map(|index| EVERYONE.map(|who| (index, who))) {
            let row = fixture.rows(rpc).unwrap().remove(index);
            let answer = answer(&self.caller(who).await, rpc, &row).await;
            let expected = expected(rpc, &row, who);
            if answer != expected {
                found.push(format!("{} {index}, {who:?}: {answer}, not {expected}", rpc.method));
            }
            if answer == SUCCESS && rpc.method == "LeaseRevoke" {
                fixture = self.fixture().await;
            }
        }
        found
    }
}

const SUCCESS: &str = "success";

async fn answer(caller: &Caller, rpc: &Rpc, row: &Row) -> String {
    if rpc.service == WATCH {
        let create = pb::WatchCreateRequest::decode(&row.request[..]).unwrap();
        return caller.watch(create).await.err().unwrap_or_else(|| SUCCESS.to_owned());
    }
    let path = format!("/{}/{}", rpc.service, rpc.method);
    let first = async { caller.begin::<()>(&path, row.request.clone(), true).await?.next().await };
    match first.await {
        Ok(()) => SUCCESS.to_owned(),
        Err(status) => format!("{:?} {:?}", status.code(), status.message()),
    }
}

fn expected(rpc: &Rpc, row: &Row, who: Who) -> String {
    match (row.right.refusal(who), row.answer) {
        (Some(refusal), _) if rpc.service == WATCH => cancel_reason(refusal),
        // A difference: core first checks for any user here, as for the action GET.
        (Some(NO_USER), _) if !is_etcd() && rpc.method == "Alarm" => {
            format!("{:?} {:?}", DENIED.0, DENIED.1)
        }
        // etcd drops the error.
        (Some(_), _) if is_etcd() && rpc.method == "Observe" => format!("Ok {ENDED:?}"),
        (Some((_, text)), _) if is_recipe(rpc) => format!("Unknown {text:?}"),
        (Some((code, text)), _) | (None, Some((code, text))) => format!("{code:?} {text:?}"),
        (None, None) => SUCCESS.to_owned(),
    }
}

#[tokio::test]
async fn every_rpc_gives_every_identity_the_answer_of_etcd() {
    let matrix = Matrix::start().await;
    let mut differences = Vec::new();
    // The suite `standby` tests the service that etcd lacks.
    for rpc in RPCS.iter().filter(|it| it.service != SOURCE) {
        differences.extend(matrix.differences(rpc).await);
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn the_http_routes_need_no_user() {
    let (server, _root) = Server::with_auth(&Default::default()).await;
    for path in ["/health", "/livez", "/readyz", "/metrics", "/version"] {
        assert_eq!(server.dial.get(path).await.unwrap().0, 200, "{path}");
    }
}
