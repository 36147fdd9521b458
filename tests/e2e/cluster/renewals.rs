//! A lease is renewed while the leader is reachable. Time in which the cluster cannot renew it does
//! not count against it.

use std::time::Duration;

use metastore_tests::client::Client;
use metastore_tests::client::keep_alive::KeepAlive;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{logged, make_leader};
use metastore_tests::relay::Network;
use tokio::time::sleep;

use crate::harness::world::World;

const TTL: i64 = 2;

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
