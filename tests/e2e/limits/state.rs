//! The limits on the state that every member keeps in memory.

use metastore_messages::authpb::{Permission, UserAddOptions};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::v3electionpb::CampaignRequest;
use metastore_messages::v3electionpb::election_client::ElectionClient;
use metastore_messages::v3lockpb::LockRequest;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_tests::backups::commands::{CHEAP_LOGINS, restore};
use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::client::requests::{
    Operation, branches, bytes, delete, key, missing, put, txn, watch,
};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{CallResult, Client, assert_refused};
use metastore_tests::cluster::Members;
use metastore_tests::etcd::site::Ended;
use metastore_tests::member::Core;
use metastore_tests::operator::{ROOT, add_user, enable_auth, id_of};
use pb::alarm_request::AlarmAction;
use pb::auth_client::AuthClient;
use serde_json::json;
use tokio::task::JoinSet;
use tonic::Code;

const KEY_BYTES: &str = "METASTORE_MAX_KEY_BYTES";
const LEASES: &str = "METASTORE_MAX_LEASES";
const AUTH_BYTES: &str = "METASTORE_MAX_AUTH_BYTES";

#[track_caller]
fn assert_names<T: std::fmt::Debug>(result: CallResult<T>, code: Code, part: &str) {
    let status = result.expect_err(part);
    assert!(status.code() == code && status.message().contains(part), "{status:?}");
}

async fn grant(client: &Client) -> CallResult<i64> {
    Ok(client.grant(pb::LeaseGrantRequest { id: 0, ttl: 600 }).await?.id)
}

pub(crate) fn reading(key: impl AsRef<[u8]>) -> Permission {
    Permission { key: bytes(key), ..Permission::default() }
}

#[tokio::test]
async fn a_long_key_is_refused_by_every_call_that_puts_it() {
    let core = Core::start().await;
    let client = core.client();
    let long = "k".repeat(16_385);
    let revision = client.set(&long[1..], "").await;
    let text = "metastore: the key has 16,385 bytes, and the limit is 16,384; use a shorter key, or \
                raise METASTORE_MAX_KEY_BYTES";
    assert_refused(client.put(put(&long, "")).await, Code::InvalidArgument, text);
    let nested = branches([], [], [txn([put(&long, "").op()]).op()]);
    assert_refused(client.txn(nested).await, Code::InvalidArgument, text);

    let lease = client.granted(600).await;
    let lock = LockRequest { name: bytes(&long), lease };
    assert_names(LockClient::new(client.channel()).lock(lock).await, Code::Unknown, KEY_BYTES);
    let campaign = CampaignRequest { name: bytes(&long), lease, value: bytes("") };
    let campaigned = ElectionClient::new(client.channel()).campaign(campaign).await;
    assert_names(campaigned, Code::Unknown, KEY_BYTES);
    let mut gateway = Gateway::connect(&core.address()).await;
    let response = gateway.post("/v3/kv/put", json!({"key": base64(&long)})).await;
    assert_eq!((response.status, &response.json()["message"]), (400, &json!(text)));
    assert_eq!(client.revision().await, revision);
}

#[tokio::test]
async fn a_long_key_that_exists_is_read_compared_watched_deleted_and_undone() {
    let mut core = Core::start_with(&[(KEY_BYTES, "1MiB")]).await;
    let long = "k".repeat(100_000);
    let revision = core.client().set(&long, "v").await;
    core.stop().await;
    core.unset(KEY_BYTES);
    core.restart().await;

    let client = core.client();
    assert_names(client.put(put(&long, "")).await, Code::InvalidArgument, KEY_BYTES);
    assert_eq!(client.value(&long).await, "v");
    let mut watching = Watching::one(&client, watch(&long)).await;
    let removal = branches([missing(&long)], [], [key(&long).op(), delete(&long).op()]);
    assert!(!client.txn(removal).await.unwrap().succeeded);
    assert_eq!(watching.next().await.events.len(), 1);
    assert!(client.get(&long).await.is_none());

    let revision = revision.to_string();
    let undo = core.command(&["undo", "k", "--to-revision", &revision, "--apply", "--wait=0"]);
    Ended::of(undo).await.assert(0, "");
    assert_eq!(client.value(&long).await, "v");
}

#[tokio::test]
async fn concurrent_grants_stop_at_the_limit_of_leases() {
    let core = Core::start_with(&[(LEASES, "20")]).await;
    let client = core.client();
    let mut grants = JoinSet::new();
    for _ in 0..200 {
        let client = client.clone();
        grants.spawn(async move { grant(&client).await });
    }
    let mut granted: Vec<_> = grants.join_all().await.into_iter().flatten().collect();
    assert!(granted.len() <= 20, "{} leases were granted", granted.len());
    // A grant counts twice between its application and its outcome, so some room may be left.
    while granted.len() < 20 {
        granted.push(grant(&client).await.unwrap());
    }
    let text = "metastore: the cluster has reached its limit of 20 leases; revoke some, or raise \
                METASTORE_MAX_LEASES";
    assert_refused(grant(&client).await, Code::FailedPrecondition, text);
    let lock = LockRequest { name: bytes("n"), lease: 0 };
    assert_refused(LockClient::new(client.channel()).lock(lock).await, Code::Unknown, text);
    let repeated = client.grant(pb::LeaseGrantRequest { id: granted[0], ttl: 600 }).await;
    assert_names(repeated, Code::FailedPrecondition, "lease already exists");
}

#[tokio::test]
async fn a_revocation_at_one_member_makes_room_at_the_others() {
    let members = Members::start(3, &[(LEASES, "1")]).await;
    for round in 0..6 {
        let client = members.client(round % 3);
        let id = grant(&client).await.unwrap();
        assert_names(grant(&client).await, Code::FailedPrecondition, LEASES);
        client.revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
    }
}

#[tokio::test]
async fn data_beyond_the_limits_is_restored_renewed_and_removed() {
    let source = Core::start_with(&[CHEAP_LOGINS]).await;
    let ids = [source.client().granted(600).await, source.client().granted(600).await];
    add_user(&source.client(), "ann", reading("a")).await;
    let mut restored = restore(&source.url(), &[], &[]).await;
    let core = &mut restored.core;
    core.stop().await;
    core.set(LEASES, "1");
    core.set(AUTH_BYTES, "1");
    core.restart().await;

    let client = core.client();
    assert_names(grant(&client).await, Code::FailedPrecondition, LEASES);
    assert!(client.keep_alive(&ids).await.unwrap().iter().all(|it| it.ttl == 600));
    client.put(pb::PutRequest { lease: ids[0], ..put("a", "") }).await.unwrap();
    client.revoke(pb::LeaseRevokeRequest { id: ids[0] }).await.unwrap();

    let mut auth = AuthClient::new(client.channel());
    let ann = || "ann".to_owned();
    let password =
        pb::AuthUserChangePasswordRequest { name: ann(), password: ann(), ..<_>::default() };
    auth.user_change_password(password).await.unwrap();
    let same_range = pb::AuthRoleGrantPermissionRequest { name: ann(), perm: Some(reading("a")) };
    auth.role_grant_permission(same_range).await.unwrap();
    let revoke =
        pb::AuthRoleRevokePermissionRequest { role: ann(), key: bytes("a"), ..<_>::default() };
    auth.role_revoke_permission(revoke).await.unwrap();
    auth.role_delete(pb::AuthRoleDeleteRequest { role: ann() }).await.unwrap();
    auth.user_delete(pb::AuthUserDeleteRequest { name: ann() }).await.unwrap();
}

#[tokio::test]
async fn users_roles_and_permissions_stop_at_their_limit() {
    let core = Core::start_with(&[CHEAP_LOGINS, (AUTH_BYTES, "10KiB")]).await;
    let client = core.client();
    // The permission counts for the role and for the user.
    add_user(&client, "ann", reading("k".repeat(4000))).await;
    let mut auth = AuthClient::new(client.channel());
    let user = |name: String| {
        let options = Some(UserAddOptions { no_password: true });
        pb::AuthUserAddRequest { name, options, ..<_>::default() }
    };
    auth.user_add(user("b".repeat(1000))).await.unwrap();

    let text = "metastore: users, roles and their permissions would exceed their limit of 10.0 KiB; \
                remove some, or raise METASTORE_MAX_AUTH_BYTES";
    let full = Code::FailedPrecondition;
    assert_refused(auth.user_add(user("c".repeat(1000))).await, full, text);
    let role = pb::AuthRoleAddRequest { name: "r".repeat(1000) };
    assert_refused(auth.role_add(role).await, full, text);
    let holder = pb::AuthUserGrantRoleRequest { user: "b".repeat(1000), role: "ann".into() };
    assert_refused(auth.user_grant_role(holder).await, full, text);
    let perm = Some(reading("p".repeat(200)));
    let permission = pb::AuthRoleGrantPermissionRequest { name: "ann".into(), perm };
    assert_refused(auth.role_grant_permission(permission.clone()).await, full, text);

    auth.user_delete(pb::AuthUserDeleteRequest { name: "b".repeat(1000) }).await.unwrap();
    auth.role_grant_permission(permission).await.unwrap();
}

#[tokio::test]
async fn logins_stop_at_the_limit_of_tokens_except_for_root() {
    let core = Core::start_with(&[CHEAP_LOGINS, (AUTH_BYTES, "2620")]).await;
    let client = core.client();
    add_user(&client, "ann", reading("a")).await;
    enable_auth(&client).await;
    // Each of these tokens counts as 131 bytes.
    for _ in 0..20 {
        client.logged_in(["ann", "ann"]).await.unwrap();
    }
    assert_names(client.logged_in(["ann", "ann"]).await, Code::FailedPrecondition, AUTH_BYTES);

    let root = client.logged_in(ROOT).await.unwrap();
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "new".into(),
        ..<_>::default()
    };
    AuthClient::new(client.channel()).user_change_password(root.request(change)).await.unwrap();
    client.logged_in(["ann", "new"]).await.unwrap();
}

#[tokio::test]
async fn the_longest_role_name_fits_into_a_snapshot() {
    let core = Core::start().await;
    let mut auth = AuthClient::new(core.client().channel());
    let role = |len| pb::AuthRoleAddRequest { name: "r".repeat(len) };
    assert_names(auth.role_add(role(32_769)).await, Code::InvalidArgument, "32,768 bytes");
    auth.role_add(role(32_768)).await.unwrap();
    restore(&core.url(), &[], &[]).await;
}

#[tokio::test]
async fn alarms_for_unknown_members_stop_at_their_limit() {
    let core = Core::start().await;
    let client = core.client();
    let alarm = |action: AlarmAction, member_id| pb::AlarmRequest {
        action: action.into(),
        member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    for id in 0..1000 {
        client.alarm(alarm(AlarmAction::Activate, id)).await.unwrap();
    }
    let refused = client.alarm(alarm(AlarmAction::Activate, 1000)).await;
    assert_names(refused, Code::FailedPrecondition, "limit of 1,000 alarms");
    client.alarm(alarm(AlarmAction::Activate, id_of(&core).await)).await.unwrap();
    client.alarm(alarm(AlarmAction::Deactivate, 0)).await.unwrap();
}

#[tokio::test]
async fn a_member_has_few_peer_urls() {
    let core = Core::start().await;
    let client = core.client();
    let peer_ur_ls = vec![core.url(); 300];
    let add = pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner: true };
    assert_names(client.member_add(add).await, Code::InvalidArgument, "4,096 bytes");
    let update = pb::MemberUpdateRequest { id: id_of(&core).await, peer_ur_ls };
    assert_names(client.member_update(update).await, Code::InvalidArgument, "4,096 bytes");
}
