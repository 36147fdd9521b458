//! A lease is renewed while the leader is reachable. Time in which the cluster cannot renew it does
//! not count against it. A successor honours every renewal that the previous leader acknowledged.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::keep_alive::KeepAlive;
use metastore_tests::client::requests::{put, watch};
use metastore_tests::client::watching::Watching;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{id_of, logged, make_leader};
use metastore_tests::relay::Network;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::world::World;

const TTL: i64 = 2;
/// The minimum TTL with an election timeout of 2 s.
const LOCK_TTL: Duration = Duration::from_secs(3);

/// Renews a lease all the time while `meanwhile` runs, and once after that. Then the lease ends by
/// itself.
pub(crate) async fn outlives(client: &Client, meanwhile: impl Future<Output = ()>) {
    let id = client.granted(TTL).await;
    // A renewal may fail while a leader is elected.
    let renew = async || client.keep_alive(&[id]).await.ok().map(|responses| responses[0].ttl);
    let renewing = async {
        loop {
            assert_ne!(renew().await, Some(0), "the lease has ended");
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! { () = renewing => {}, () = meanwhile => {} }
    assert_eq!(eventually("a renewal", LIMIT, renew).await, TTL);
    let has_ended =
        async || client.leases(Default::default()).await.ok()?.leases.is_empty().then_some(());
    eventually("the lease ends without renewals", LIMIT, has_ended).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_lease_outlives_a_pause_of_all_members() {
    for count in [1, 3] {
        let members = Members::start(count, &[]).await;
        outlives(&members.client(0), async {
            members.cores.iter().for_each(Core::pause);
            sleep(Duration::from_secs(1 + TTL.unsigned_abs())).await;
            members.cores.iter().for_each(Core::resume);
        })
        .await;
    }
}

/// On a slow link, heartbeats wait behind entries, while the follower's own calls pass.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_without_heartbeats_renews_leases_while_it_reaches_the_leader() {
    let World { members, relays } = World::start(3).await;
    make_leader(&members, 0).await;
    let client = members.client(2);
    let id = client.granted(600).await;
    let mut earlier = KeepAlive::led(&client).await;
    relays.set(2, Network::NO_INGRESS);
    logged(&members.cores[2], "this member is not ready").await;
    let mut later = KeepAlive::led(&client).await;
    // This outlasts the timeouts of the blocked connections.
    for _ in 0..10 {
        assert_eq!((earlier.renew(id).await, later.renew(id).await), (600, 600));
        sleep(Duration::from_secs(1)).await;
    }
    relays.set(2, Network::CUT);
    assert_eq!(earlier.error().await.message(), "etcdserver: no leader");
}

/// Renews a lease at the leader, which is member 0, while `fault` makes it lose the leadership. The
/// other members must keep the lease's key for a TTL after the last successful renewal was sent.
async fn assert_renewals_are_honoured(members: &Members, fault: impl Future<Output = ()>) {
    let client = members.client(0);
    let mut watching = Watching::one(&members.client(1), watch("lock")).await;
    let id = client.granted(LOCK_TTL.as_secs().cast_signed()).await;
    client.put(pb::PutRequest { lease: id, ..put("lock", "") }).await.unwrap();
    watching.events(1).await;

    let mut last_sent_at = None;
    let renewing = async {
        loop {
            let sent_at = Instant::now();
            let responses = timeout(Duration::from_secs(1), client.keep_alive(&[id])).await;
            if responses.is_ok_and(|result| result.is_ok_and(|it| it[0].ttl > 0)) {
                last_sent_at = Some(sent_at);
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    let failing = async {
        sleep(Duration::from_secs(1)).await;
        fault.await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = renewing => {}
        () = failing => {}
        deleted = timeout(LIMIT, watching.wait()) => {
            assert_eq!(deleted.expect("the lease ends").unwrap().unwrap().events.len(), 1);
        }
    }
    let lasted = last_sent_at.expect("a successful renewal").elapsed();
    assert!(lasted >= LOCK_TTL, "the lease ended {lasted:?} after its last renewal was sent");
}

/// The transfer succeeds, but the leader does not hear of that, and aborts it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_honours_the_renewals_of_a_leader_that_has_aborted_its_transfer() {
    let World { members, relays } =
        World::start_with(3, &[("METASTORE_ELECTION_TIMEOUT", "2s")]).await;
    make_leader(&members, 0).await;
    let request = pb::MoveLeaderRequest { target_id: id_of(&members.cores[1]).await };
    assert_renewals_are_honoured(&members, async {
        relays.set(0, Network::DEAF);
        members.client(0).move_leader(request).await.unwrap_err();
    })
    .await;
}

/// Short pauses stretch the leader's check of its quorum, which counts ticks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_honours_the_renewals_of_a_leader_that_is_paused_again_and_again() {
    let World { members, relays } = World::start(3).await;
    make_leader(&members, 0).await;
    assert_renewals_are_honoured(&members, async {
        for pause in 0..u32::MAX {
            if pause == 6 {
                relays.set(0, Network::CUT);
            }
            members.cores[0].pause();
            sleep(Duration::from_millis(250)).await;
            members.cores[0].resume();
            sleep(Duration::from_millis(30)).await;
        }
    })
    .await;
}
