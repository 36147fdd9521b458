//! A cluster that gets `METASTORE_FOLLOW` after its first start is not a copy of the source.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::v3lockpb::LockRequest;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_tests::client::http;
use metastore_tests::client::requests::{bytes, key, put};
use metastore_tests::client::watching::Watching;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::etcd::site::Ended;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::{logged, lose_volume};
use pb::auth_client::AuthClient;
use tonic::Code;

use crate::harness::{FORWARD, assert_equal, serializable};

const FOLLOW: &str = "METASTORE_FOLLOW";
const EMPTY: &str = "this cluster is empty and is not a copy of the source";
const SECOND: &str = "is another cluster that accepts writes";

/// Does not wait until the member is ready.
async fn restart_following(core: &mut Core, url: &str) {
    core.stop().await;
    core.set(FOLLOW, url);
    core.launch_again();
    let responds = async || core.client().status(pb::StatusRequest {}).await.ok();
    eventually("the member listens", LIMIT, responds).await;
}

async fn assert_refuses_clients(core: &Core) {
    let client = core.client();
    let lock = LockRequest { name: bytes("leader"), lease: 0 };
    let role = pb::AuthRoleAddRequest { name: "app".to_owned() };
    for refused in [
        client.put(put("key", "")).await.err(),
        client.range(key("key")).await.err(),
        client.range(serializable("key")).await.err(),
        client.grant(pb::LeaseGrantRequest { id: 0, ttl: 60 }).await.err(),
        Watching::open(&client, []).await.err(),
        LockClient::new(client.channel()).lock(lock).await.err(),
        AuthClient::new(client.channel()).role_add(role).await.err(),
    ] {
        let refused = refused.unwrap();
        assert!(refused.code() == Code::FailedPrecondition && refused.message().contains(EMPTY));
    }
    for (path, status) in [("/readyz", 503), ("/health", 503), ("/livez", 200)] {
        assert_eq!(http::get(&core.address(), path).await.unwrap().status, status, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_never_written_refuses_clients_until_it_makes_a_copy() {
    let mut source = Core::start().await;
    source.client().set("old", "").await;
    let mut core = Core::start_with(&[FORWARD]).await;
    // Neither the user root nor a source that is down makes it a primary.
    core.set("METASTORE_ROOT_PASSWORD", "secret");
    source.kill();
    restart_following(&mut core, &source.url()).await;
    assert_refuses_clients(&core).await;
    Ended::of(core.command(&["validate"])).await.assert(0, "core refuses its clients");
    source.restart().await;
    restart_following(&mut core, &source.url()).await;
    assert_refuses_clients(&core).await;
    logged(&core, "move their data away").await;
    Ended::of(core.command(&["validate"])).await.assert(0, SECOND);
    let sidecar = Sidecar::launch(core.data(), &[]);
    eventually("the sidecar names the reason", LIMIT, async || {
        let ready = http::get(&sidecar.address(), "/readyz").await.ok()?;
        (ready.status == 503 && ready.body.contains(EMPTY)).then_some(())
    })
    .await;
    drop(sidecar);

    lose_volume(&mut core);
    core.restart().await;
    assert_equal(&core, &source.client()).await;
    let validated = Ended::of(core.command(&["validate"])).await;
    assert!(!validated.output.contains(SECOND), "{validated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_that_were_never_written_refuse_clients_while_one_has_the_setting() {
    let source = Core::start().await;
    let mut members = Members::start(3, &[]).await;
    let id = members.client(0).granted(600).await;
    // The members poll, and must see the lease.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    members.client(0).revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
    members.client(2).revision().await;
    restart_following(&mut members.cores[2], &source.url()).await;
    for core in &members.cores {
        let refuses = async || core.client().range(serializable("key")).await.err();
        eventually("the member refuses clients", LIMIT, refuses).await;
        assert_refuses_clients(core).await;
    }
    logged(&members.cores[0], "another member has it").await;
    members.cores[2].stop().await;
    assert_refuses_clients(&members.cores[0]).await;
    members.cores[2].unset(FOLLOW);
    members.cores[2].restart().await;
    members.ready().await;
    members.client(0).set("first", "").await;
    assert!(members.client(2).get("first").await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_primary_whose_setting_names_its_standby_serves() {
    let mut primary = Core::start().await;
    let mut standby = Core::start_with(&[(FOLLOW, &primary.url())]).await;
    restart_following(&mut primary, &standby.url()).await;
    assert_eq!(primary.client().revision().await, 1);

    standby.kill();
    restart_following(&mut primary, &standby.url()).await;
    assert_refuses_clients(&primary).await;
    standby.restart().await;
    primary.ready().await;
    primary.client().set("first", "").await;
    assert_equal(&standby, &primary.client()).await;
    assert!(!primary.output().contains(SECOND), "{}", primary.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_a_key_a_lease_or_a_role_serves_and_warns_of_the_other_primary() {
    let source = Core::start().await;
    let mut cores = [Core::start().await, Core::start().await, Core::start().await];
    cores[0].client().set("key", "").await;
    cores[1].client().granted(600).await;
    let role = pb::AuthRoleAddRequest { name: "app".to_owned() };
    AuthClient::new(cores[2].client().channel()).role_add(role).await.unwrap();
    for core in &mut cores {
        restart_following(core, &source.url()).await;
        core.client().revision().await;
        let warns = async |address: &str, path| {
            let response = http::get(address, path).await.ok()?;
            (response.status == 200 && response.body.contains(SECOND)).then_some(())
        };
        let sidecar = Sidecar::start(core, &[]).await;
        for (address, path) in [
            (core.address(), "/health"),
            (sidecar.address(), "/health"),
            (sidecar.address(), "/?format=html"),
        ] {
            eventually(path, LIMIT, async || warns(&address, path).await).await;
        }
        Ended::of(core.command(&["validate"])).await.assert(0, SECOND);
        core.stop().await;
        Ended::of(core.command(&["validate"])).await.assert(0, SECOND);
    }
}
