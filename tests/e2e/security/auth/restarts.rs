//! A member that restarts may have missed a change of rights, so it must catch up before it serves.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::client::requests::{key, watch, watch_create};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Sidecar;
use prost::Message;
use serde_json::json;
use tonic::Code;

use crate::harness::caller::Caller;
use crate::harness::cluster::Cluster;
use crate::harness::refusals::{INVALID_TOKEN, NO_NAME, Refusal};
use crate::harness::server::{Server, Settings};
use crate::harness::users::{credentials, named, password};

fn local_read() -> pb::RangeRequest {
    pb::RangeRequest { serializable: true, ..key("bob/a") }
}

/// Kills all members, and starts one. Returns when it listens without a leader.
async fn start_alone(cluster: &mut Cluster, index: usize) -> &Server {
    cluster.servers.iter_mut().for_each(|server| server.core.kill());
    let server = &mut cluster.servers[index];
    server.core.launch_again();
    let is_live = async || server.dial.get("/livez").await.ok().filter(|it| it.0 == 200);
    eventually("the member listens", LIMIT, is_live).await;
    server
}

async fn assert_no_data(caller: &Caller) {
    for (method, request) in [
        ("Range", local_read().encode_to_vec()),
        ("RangeStream", local_read().encode_to_vec()),
        ("Watch", watch_create(watch("bob/a")).encode_to_vec()),
        ("Authenticate", credentials("root", &password("root")).encode_to_vec()),
        ("Snapshot", vec![]),
        ("Hash", vec![]),
        ("HashKV", vec![]),
        ("LeaseLeases", vec![]),
        ("LeaseTimeToLive", vec![]),
        ("LeaseKeepAlive", vec![]),
        ("UserList", vec![]),
        ("Leader", vec![]),
        ("Observe", vec![]),
    ] {
        let status = caller.ask_encoded(method, request).await.expect_err(method);
        let says_how = status.message().contains("metastore-core export");
        assert!(status.code() == Code::Unavailable && says_how, "{method}: {status}");
    }
}

/// Waits until the read is refused for its rights. Until then it must not succeed.
async fn until_refused(caller: &Caller, refusal: Refusal) {
    eventually("the member has the current rights", LIMIT, async || {
        let status = caller.ask("Range", local_read()).await.expect_err("the right is gone");
        ((status.code(), status.message()) == refusal).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_member_that_missed_auth_enable_serves_no_data_without_a_leader() {
    let mut cluster = Cluster::start(&Settings::default()).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await;
    let anyone = cluster.servers[leader].caller();
    anyone.add_root().await;
    cluster.servers[away].caller().set("bob/a", "secret").await.unwrap();
    assert!(cluster.servers[away].core.stop().await.success());
    anyone.ask("AuthEnable", ()).await.unwrap();

    let server = start_alone(&mut cluster, away).await;
    assert_no_data(&server.caller()).await;
    let mut gateway = Gateway::connect(&server.core.address()).await;
    let read = json!({"key": base64("bob/a"), "serializable": true});
    assert_eq!(gateway.post("/v3/kv/range", read).await.status, 503);
    server.logged(&["WARN", "serves no data", "metastore-core export"]).await;

    let status: pb::StatusResponse = server.caller().call("Status", ()).await.unwrap();
    assert!(status.errors.iter().any(|it| it.contains("serves no data")), "{status:?}");
    server.caller().ask("MemberList", ()).await.unwrap();
    assert_eq!(server.dial.get("/health?serializable=true").await.unwrap().0, 200);
    let sidecar = Sidecar::start(&server.core, &[("METASTORE_READINESS_MODE", "local")]).await;
    let has_started = async || (sidecar.probe("/startup").await.status == 200).then_some(());
    eventually("the startup probe passes", LIMIT, has_started).await;
    assert_eq!(sidecar.probe("/liveness").await.status, 200);
    assert_eq!(sidecar.probe("/readiness").await.status, 503);

    cluster.servers[leader].core.launch_again();
    until_refused(&cluster.servers[away].caller(), NO_NAME).await;
    cluster.servers[away].ready().await;
    let root = cluster.servers[away].caller().login("root").await;
    assert_eq!(root.get("bob/a").await.unwrap(), "secret");
}

#[tokio::test]
async fn the_token_of_a_user_that_the_last_write_deleted_does_not_come_back() {
    let mut cluster = Cluster::start(&Settings::default()).await;
    let follower = cluster.follower().await;
    let root = cluster.servers[follower].caller().enable_auth().await;
    let bob = root.tenant("bob").await;
    bob.set("bob/a", "secret").await.unwrap();
    root.ask("UserDelete", named("bob")).await.unwrap();
    let server = start_alone(&mut cluster, follower).await;
    for token in [bob.token(), root.token()] {
        assert_no_data(&server.caller().with_token(token)).await;
    }
}

#[tokio::test]
async fn a_first_change_of_users_counts_although_it_is_only_in_the_log() {
    let mut cluster = Cluster::start(&Settings::default()).await;
    let follower = cluster.follower().await;
    cluster.servers[follower].caller().ask("RoleAdd", named("first")).await.unwrap();
    assert_no_data(&start_alone(&mut cluster, follower).await.caller()).await;
}

#[tokio::test]
async fn a_member_that_has_a_leader_serves_no_data_until_it_has_caught_up() {
    let mut cluster = Cluster::start(&Settings::default()).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await;
    let root = cluster.servers[leader].caller().enable_auth().await;
    let bob = cluster.servers[away].caller().with_token(root.tenant("bob").await.token());
    bob.set("bob/a", "secret").await.unwrap();
    assert!(cluster.servers[away].core.stop().await.success());
    for _ in 0..30 {
        root.set("large", vec![7; 1 << 20]).await.unwrap();
    }
    root.ask("UserDelete", named("bob")).await.unwrap();
    cluster.servers[away].core.launch_again();
    until_refused(&bob, INVALID_TOKEN).await;
}
