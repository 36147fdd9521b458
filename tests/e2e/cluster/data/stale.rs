//! A member that is behind does not pass its old data off as current.

use std::process::Command;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::etcdserverpb::auth_client::AuthClient;
use metastore_tests::client::requests::key;
use metastore_tests::client::{Client, assert_refused, http};
use metastore_tests::cluster::{LIMIT, Members, launch};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, Sidecar, core_binary};
use metastore_tests::operator::{ROOT, enable_auth, is_serving, make_leader};
use metastore_tests::relay::Network;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::harness::preload::Preload;
use crate::harness::world::World;

const READY: &str = "ready to serve client requests";

fn owner() -> pb::RangeRequest {
    pb::RangeRequest { serializable: true, ..key("owner") }
}

async fn status(core: &Core) -> Option<pb::StatusResponse> {
    core.client().status(pb::StatusRequest {}).await.ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_response_after_a_restart_is_current() {
    let mut members = Members::start(3, &[]).await;
    make_leader(&members, 0).await;
    members.cores[2].kill();
    for _ in 0..50 {
        members.client(0).set("large", vec![7; 200_000]).await;
    }
    let revision = members.client(0).set("owner", "b").await;
    members.cores[2].launch_again();
    let read = async || members.client(2).range(owner()).await.ok();
    let first = eventually("the member responds", LIMIT, read).await;
    assert_eq!((first.header.unwrap().revision, first.count), (revision, 1));
}

/// Member 2 is stopped, and has missed the change of the owner from `a` to `b`.
async fn world_with_a_stale_member() -> World {
    let mut world = World::start(3).await;
    let members = &mut world.members;
    make_leader(members, 0).await;
    members.client(2).set("owner", "a").await;
    assert!(members.cores[2].stop().await.success());
    members.client(0).set("owner", "b").await;
    world
}

/// Starts member 2 so that it hears its leader, but none of its own messages arrive.
async fn restart_unheard(world: &mut World) {
    world.relays.set(2, Network::NO_EGRESS);
    let core = &mut world.members.cores[2];
    core.launch_again();
    let has_leader = async || status(core).await.filter(|status| status.leader != 0);
    eventually("the member has a leader", LIMIT, has_leader).await;
}

/// On a slow link, the leader's heartbeats wait this long behind the backlog.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_starting_member_withholds_its_data_while_its_leader_is_silent_for_15_seconds() {
    let mut world = world_with_a_stale_member().await;
    restart_unheard(&mut world).await;
    world.members.cores[..2].iter().for_each(Core::pause);
    let read = async || world.members.client(2).range(owner()).await;
    let is_refused = async || read().await.is_err_and(|error| error.code() == Code::Unavailable);
    throughout("the member serves no data", Duration::from_secs(15), is_refused).await;
    let old = eventually("it serves without a leader", LIMIT, async || read().await.ok()).await;
    assert_eq!(old.kvs[0].value, "a");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_starting_member_with_a_leader_is_alive_and_not_ready_until_it_has_caught_up() {
    let mut world = world_with_a_stale_member().await;
    let earlier = world.members.cores[2].output().len();
    restart_unheard(&mut world).await;
    let World { members, relays } = world;
    let core = &members.cores[2];
    let sidecar = Sidecar::start(core, &[("METASTORE_READINESS_MODE", "local")]).await;
    // This outlasts the wait of a member that finds no leader.
    let until = Instant::now() + Duration::from_secs(9);
    while Instant::now() < until {
        assert_eq!(core.client().range(owner()).await.unwrap_err().code(), Code::Unavailable);
        assert!(!is_serving(core).await);
        assert_eq!(http::get(&core.address(), "/health").await.unwrap().status, 503);
        assert_eq!(sidecar.probe("/readiness").await.status, 503);
        sleep(Duration::from_millis(100)).await;
    }
    for (path, code) in [("/livez", 200), ("/health?serializable=true", 200), ("/readyz", 503)] {
        assert_eq!(http::get(&core.address(), path).await.unwrap().status, code, "{path}");
    }
    for path in ["/startup", "/liveness"] {
        assert_eq!(sidecar.probe(path).await.status, 200, "{path}");
    }
    core.client().member_list(pb::MemberListRequest::default()).await.unwrap();
    drop(sidecar);
    let mut probe = Command::new(core_binary());
    probe.env_clear().env("METASTORE_DATA_DIR", core.data());
    let probed = format!("{:?}", probe.args(["probe", "ready"]).output().unwrap());
    assert!(probed.contains("until it has caught up"), "{probed}");
    let is_announced = || core.output()[earlier..].contains(READY);
    assert!(!is_announced());

    relays.set(2, Network::WHOLE);
    eventually(READY, LIMIT, async || is_announced().then_some(())).await;
    assert_eq!(core.client().range(owner()).await.unwrap().kvs[0].value, "b");
    assert!(is_serving(core).await);
}

/// The calls arrive before the member has applied the user, the login and `AuthEnable`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_waits_for_the_catch_up_is_checked_against_the_new_users() {
    let mut world = World::start(3).await;
    let members = &mut world.members;
    make_leader(members, 0).await;
    let mut auth = AuthClient::new(members.client(0).channel());
    // The first role or user requires every member to be present.
    let role = pb::AuthRoleAddRequest { name: "first".to_owned() };
    eventually("the role is added", LIMIT, async || auth.role_add(role.clone()).await.ok()).await;
    assert!(members.cores[2].stop().await.success());
    members.client(0).set("owner", "b").await;
    enable_auth(&members.client(0)).await;
    let [name, password] = ROOT.map(str::to_owned);
    let login = auth.authenticate(pb::AuthenticateRequest { name, password }).await.unwrap();
    restart_unheard(&mut world).await;
    let core = &world.members.cores[2];

    let first_result = async |client: Client| {
        eventually("the member serves", LIMIT, async || match client.range(owner()).await {
            Err(error) if error.code() == Code::Unavailable => None,
            result => Some(result),
        })
        .await
    };
    let root = core.client().with_token(&login.get_ref().token);
    let (of_root, of_nobody, ()) =
        tokio::join!(first_result(root), first_result(core.client()), async {
            sleep(Duration::from_millis(200)).await;
            world.relays.set(2, Network::WHOLE);
        });
    assert_eq!(of_root.unwrap().kvs[0].value, "b");
    assert_refused(of_nobody, Code::InvalidArgument, "etcdserver: user name is empty");
}

/// The terms of Status, and in the headers of the reads that need no leader.
async fn terms(core: &Core) -> Vec<u64> {
    let client = core.client();
    let request = Some(pb::request_op::Request::RequestRange(owner()));
    let txn = pb::TxnRequest { success: vec![pb::RequestOp { request }], ..<_>::default() };
    let status = status(core).await.unwrap();
    let headers = [
        status.header,
        client.range(owner()).await.unwrap().header,
        client.range(pb::RangeRequest { keys_only: true, ..owner() }).await.unwrap().header,
        client.txn(txn).await.unwrap().header,
        client.member_list(<_>::default()).await.unwrap().header,
        client.hash_kv(<_>::default()).await.unwrap().header,
    ];
    let mut terms = headers.map(|header| header.unwrap().raft_term).to_vec();
    terms.push(status.raft_term);
    terms.dedup();
    terms
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_header_has_the_term_of_the_last_applied_entry() {
    let disks = [(); 3].map(|()| Preload::new());
    let mut world =
        World::start_by(3, &[], |list, index, more| launch(list, index, &disks[index].with(more)))
            .await;
    let members = &mut world.members;
    make_leader(members, 0).await;
    members.client(2).set("owner", "a").await;
    let old = terms(&members.cores[2]).await;
    // The member learns of the new term, but applies nothing.
    std::fs::write(disks[2].file("stall"), "").unwrap();
    members.client(0).set("owner", "b").await;
    make_leader(members, 1).await;
    members.client(1).set("other", "").await;
    let new = terms(&members.cores[1]).await;
    assert!(new.len() == 1 && new > old, "{old:?} {new:?}");
    assert_eq!(terms(&members.cores[2]).await, old);
    std::fs::remove_file(disks[2].file("stall")).unwrap();
    let read = async || members.client(2).range(key("owner")).await.ok();
    let header = eventually("the member catches up", LIMIT, read).await.header;
    assert_eq!(vec![header.unwrap().raft_term], new);

    // After a restart without a leader, the term comes from the store.
    assert!(members.cores[2].stop().await.success());
    members.cores[..2].iter_mut().for_each(Core::kill);
    members.cores[2].launch_again();
    let read = async || members.client(2).range(owner()).await.ok();
    eventually("the member serves without a leader", LIMIT, read).await;
    assert_eq!(terms(&members.cores[2]).await, new);
}
