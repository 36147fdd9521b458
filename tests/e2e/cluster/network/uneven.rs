//! A network whose latency changes.

use std::time::Duration;

use metastore_tests::client::numbered;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::relay::Network;
use tokio::task::JoinSet;

use crate::harness::world::World;

const LARGE: usize = 60;
const PENDING: &str = "etcd_server_proposals_pending";

/// Counts the writes in flight while nothing is committed, and so measures no rate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_writes_that_were_late_do_not_hold_large_ones_back() {
    let world = World::start_with(2, &[("METASTORE_ELECTION_TIMEOUT", "3s")]).await;
    let at = world.members.leader().await;
    let leader = &world.members.cores[at];
    let client = world.members.client(at);
    for delay_ms in [10, 150, 10, 150] {
        let incoming = Some(Duration::from_millis(delay_ms));
        world.relays.set(at, Network { incoming, ..Network::WHOLE });
        for _ in 0..1000 / delay_ms.max(50) {
            client.set("small", "1").await;
        }
    }
    world.relays.set(at, Network { incoming: None, ..Network::WHOLE });
    let mut calls = JoinSet::new();
    for number in 0..LARGE {
        let client = client.clone();
        calls.spawn(async move { client.set(numbered("large", number), vec![7; 20_000]).await });
    }
    let are_proposed = async || (leader.metric(PENDING).await >= Some(LARGE)).then_some(());
    eventually("all large writes are in flight", LIMIT, are_proposed).await;
    world.relays.set(at, Network::WHOLE);
    calls.join_all().await;
}
