//! A write that has failed at a member that was cut off does not take effect when the network
//! heals.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_messages::v3lockpb::{LockRequest, UnlockRequest};
use metastore_tests::client::requests::{Operation, delete, prefix, put, txn};
use metastore_tests::client::{CallResult, Client};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::{eventually, pause};
use metastore_tests::load::Load;
use metastore_tests::member::Core;
use metastore_tests::operator::listed;
use metastore_tests::relay::Network;
use metastore_tests::seed::seeded;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::harness::world::World;

/// Longer than any test.
const TTL: i64 = 3600;
/// Longer than the request timeout.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(8);

/// The length of a cut: `METASTORE_TESTS_CUT_SECONDS` (`make test-cluster`), or 10 s.
fn cut() -> Duration {
    let given = std::env::var("METASTORE_TESTS_CUT_SECONDS");
    Duration::from_secs(given.map_or(10, |given| given.parse().unwrap()))
}

async fn lock(client: &Client, name: &'static str, lease: i64) -> CallResult<Bytes> {
    let request = LockRequest { name: name.into(), lease };
    Ok(LockClient::new(client.channel()).lock(request).await?.into_inner().key)
}

async fn unlock(client: &Client, key: Bytes) -> CallResult<()> {
    LockClient::new(client.channel()).unlock(UnlockRequest { key }).await.map(drop)
}

/// Three members, the index of a follower, and clients of it and of the leader.
async fn cluster() -> (World, usize, Client, Client) {
    let world = World::start(3).await;
    let leader = world.members.leader().await;
    let follower = (leader + 1) % 3;
    let cut_off = world.members.client(follower);
    let at_leader = world.members.client(leader);
    (world, follower, cut_off, at_leader)
}

/// Returns when all that the member has proposed before is applied, or never will be.
async fn heal(world: &World, index: usize) {
    world.relays.set(index, Network::WHOLE);
    let client = world.members.client(index);
    let writes = async || client.put(put("healed", "")).await.ok();
    eventually("the member takes writes", LIMIT, writes).await;
}

/// Takes and releases one lock at one member after the other, and repeats a call that fails.
async fn fight(members: Vec<Client>, first: usize, holders: Arc<[AtomicUsize; 2]>) {
    let [now, turns] = &*holders;
    let mut members = members.iter().cycle().skip(first);
    let lease = members.next().unwrap().granted(TTL).await;
    loop {
        let locking = lock(members.next().unwrap(), "fight", lease);
        let Ok(Ok(key)) = timeout(CLIENT_TIMEOUT, locking).await else {
            pause().await;
            continue;
        };
        assert_eq!(now.fetch_add(1, Ordering::SeqCst), 0, "the lock has two holders");
        sleep(Duration::from_millis(20)).await;
        now.fetch_sub(1, Ordering::SeqCst);
        turns.fetch_add(1, Ordering::SeqCst);
        while unlock(members.next().unwrap(), key.clone()).await.is_err() {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_have_timed_out_overwrite_nothing_and_release_no_lock() {
    let (world, follower, cut_off, leader) = cluster().await;
    let lease = leader.granted(TTL).await;
    let other_lease = leader.granted(TTL).await;
    let held = lock(&cut_off, "lock", lease).await.unwrap();
    let counts = Arc::<[AtomicUsize; 2]>::default();
    let mut fighters = JoinSet::new();
    for first in 0..3 {
        let members = world.members.cores.iter().map(Core::client).collect();
        fighters.spawn(fight(members, first, Arc::clone(&counts)));
    }
    let has_turns = async |more_than| (counts[1].load(Ordering::SeqCst) > more_than).then_some(());
    eventually("the fight has begun", LIMIT, async || has_turns(10).await).await;

    world.relays.set(follower, Network::CUT);
    let until = Instant::now() + cut();
    let failed = tokio::join!(
        async { cut_off.put(put("put", "old")).await.is_err() },
        async { cut_off.txn(txn([put("txn", "old").op()])).await.is_err() },
        async { cut_off.delete(delete("delete")).await.is_err() },
        async { cut_off.revoke(pb::LeaseRevokeRequest { id: other_lease }).await.is_err() },
        async { unlock(&cut_off, held.clone()).await.is_err() },
    );
    assert_eq!(failed, (true, true, true, true, true));
    for key in ["put", "txn", "delete"] {
        leader.put(pb::PutRequest { lease: other_lease, ..put(key, "new") }).await.unwrap();
    }
    unlock(&leader, held.clone()).await.unwrap();
    assert_eq!(lock(&leader, "lock", lease).await.unwrap(), held);
    sleep_until(until).await;
    heal(&world, follower).await;

    for key in ["put", "txn", "delete"] {
        assert_eq!(leader.get(key).await.map(|kv| kv.value), Some("new".into()), "{key}");
    }
    assert!(leader.get(&held).await.is_some(), "the holder has lost its lock");
    let turns = counts[1].load(Ordering::SeqCst);
    eventually("the fight goes on", LIMIT, async || has_turns(turns + 10).await).await;
    assert!(fighters.try_join_next().is_none(), "a fighter has panicked");
}

/// The network holds the proposal back, and delivers it after the client has gone on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_drops_a_write_that_arrives_after_its_deadline() {
    let (world, follower, cut_off, leader) = cluster().await;
    cut_off.set("k", "first").await;
    world.relays.set(follower, Network::MUTE);
    let mut request = tonic::Request::new(put("k", "old"));
    request.set_timeout(Duration::from_millis(500));
    cut_off.kv().put(request).await.unwrap_err();
    // The member's deadline is later than the client's, by the time that the request has taken.
    sleep(Duration::from_millis(500)).await;
    leader.set("k", "new").await;
    heal(&world, follower).await;
    assert_eq!(leader.value("k").await, "new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_is_cancelled_is_not_proposed_when_the_network_heals() {
    let (world, follower, cut_off, leader) = cluster().await;
    let lease = cut_off.granted(TTL).await;
    world.relays.set(follower, Network::CUT);
    // Then it forwards nothing. A proposal that is on its way has a bound instead.
    let has_no_leader =
        async || (cut_off.status(pb::StatusRequest {}).await.ok()?.leader == 0).then_some(());
    eventually("the member has lost its leader", LIMIT, has_no_leader).await;
    let calls = async {
        tokio::join!(cut_off.put(put("cancelled/put", "")), lock(&cut_off, "cancelled", lease))
    };
    timeout(Duration::from_secs(1), calls).await.unwrap_err();
    // This call shares the connection, so the member has seen the cancellations before it.
    cut_off.status(pb::StatusRequest {}).await.unwrap();
    sleep(Duration::from_millis(200)).await;
    let before = leader.revision().await;
    heal(&world, follower).await;
    assert_eq!(leader.range(prefix("cancelled/")).await.unwrap().count, 0);
    assert_eq!(leader.revision().await, before + 1, "only the write after the cut");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_of_many_clients_takes_effect_after_its_bound() {
    let (world, follower, ..) = cluster().await;
    let mut load = Load::start(world.members.cores.iter().map(Core::url).collect(), &mut seeded());
    let goes_on = async |load: &Load| {
        let written = load.written();
        eventually("writes go on", LIMIT, async || (load.written() > written + 50).then_some(()))
            .await;
    };
    goes_on(&load).await;
    world.relays.set(follower, Network::CUT);
    sleep(cut()).await;
    world.relays.set(follower, Network::WHOLE);
    world.members.assert_same_history().await;
    goes_on(&load).await;
    load.check().await;
    load.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_a_member_whose_response_is_lost_does_not_undo_a_later_one() {
    let (world, follower, cut_off, at_leader) = cluster().await;
    let add =
        pb::MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:3".into()], is_learner: true };
    let adds = async || at_leader.member_add(add.clone()).await.ok()?.member;
    let id = eventually("a learner may be added", LIMIT, adds).await.id;
    let update = |url: &str| pb::MemberUpdateRequest { id, peer_ur_ls: vec![url.to_owned()] };
    let first = "http://127.0.0.1:1";
    let second = "http://127.0.0.1:2";
    let other = &world.members.cores[(follower + 1) % 3];
    let has_url = async |url: &str| {
        listed(other).await.iter().any(|it| it.id == id && it.peer_ur_ls == [url]).then_some(())
    };
    world.relays.set(follower, Network::DEAF);
    let (lost, ()) = tokio::join!(cut_off.member_update(update(first)), async {
        eventually("the first update is applied", LIMIT, async || has_url(first).await).await;
        at_leader.member_update(update(second)).await.unwrap();
        world.relays.set(follower, Network::CUT);
        pause().await;
        heal(&world, follower).await;
    });
    assert_eq!(lost.unwrap_err().code(), tonic::Code::Unavailable);
    assert_eq!(has_url(second).await, Some(()));
}
