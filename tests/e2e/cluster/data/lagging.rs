//! A member that has missed more entries than the leader keeps.

use std::path::Path;

use bytes::Bytes;
use metastore_messages::authpb::Permission;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{self, Limit};
use metastore_tests::client::requests::{bytes, key, prefix};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{add_user, logged, make_leader};
use metastore_tests::relay::{Network, Relays};

use crate::harness::preload::Preload;
use crate::harness::segments::segments;
use crate::harness::world::World;

/// Three members that keep little of their logs. The first one leads.
async fn start(limits: &Path) -> World {
    for limit in [Limit::KeptLogBytes, Limit::UnflushedEntries, Limit::SegmentBytes] {
        limit.shrink(limits, limit.smallest()).unwrap();
    }
    let settings = [
        (failpoints::DIRECTORY, limits.to_str().unwrap()),
        ("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "1"),
        ("METASTORE_SHUTDOWN_GRACE", "5m"),
    ];
    let world = World::start_with(3, &settings).await;
    make_leader(&world.members, 0).await;
    world
}

/// Writes until the last member would need a snapshot. Returns the last key.
async fn leave_behind(members: &Members) -> Bytes {
    let client = members.client(0);
    let mut written = 0;
    eventually("both other members have truncated their logs", 3 * LIMIT, async || {
        client.set(numbered("k", written), Values::of(4000).get(written)).await;
        written += 1;
        let is_truncated = |core| segments(core).min().is_some_and(|it| &*it > "0000000020.log");
        members.cores[..2].iter().all(is_truncated).then_some(())
    })
    .await;
    numbered("k", written - 1)
}

async fn until_it_has(core: &Core, name: Bytes) {
    let has_key = async || core.client().range(key(&name)).await.ok()?.kvs.pop();
    eventually("the member serves the snapshot's data", LIMIT, has_key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_installs_its_snapshot_without_waiting_for_calls_that_cannot_finish() {
    let limits = tempfile::tempdir().unwrap();
    let World { members, relays } = &start(limits.path()).await;
    let lagging = &members.cores[2];
    Values::of(1_000_000).fill(&members.client(0), "large", 0..5, |_| 0).await;
    let to_lagging = Relays::start(&[lagging.port()]);
    let reader = Client::new(&to_lagging.urls[0]);
    eventually("the member has the values", LIMIT, async || reader.range(key("none")).await.ok())
        .await;

    relays.set(2, Network::CUT);
    let last = leave_behind(members).await;
    // A write would time out. This response exceeds the client's window, and so waits for longer.
    to_lagging.set(0, Network::MUTE);
    let list = pb::RangeRequest { serializable: true, ..prefix("large") };
    let _reading = tokio::spawn(async move { reader.range(list).await });
    relays.set(2, Network::WHOLE);
    logged(lagging, "some requests did not finish before the shutdown").await;
    until_it_has(lagging, last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_users_it_fetches_its_snapshot_without_first_waiting_to_catch_up() {
    let limits = tempfile::tempdir().unwrap();
    let World { members, relays: _relays } = &mut start(limits.path()).await;
    add_user(&members.client(0), "user", Permission { key: bytes("k"), ..<_>::default() }).await;
    members.assert_same_history().await;
    assert!(members.cores[2].stop().await.success());
    let last = leave_behind(members).await;
    let lagging = &mut members.cores[2];
    lagging.launch_again();
    logged(lagging, "fetches a snapshot from the leader").await;
    let output = lagging.output();
    let (before_fetch, _) = output.split_once("fetches a snapshot from the leader").unwrap();
    let (_, since_start) = before_fetch.rsplit_once("metastore-core starts").unwrap();
    // The first follows the wait for a leader, and the second the catch-up.
    for line in ["metastore-core export", "ready to serve"] {
        assert!(!since_start.contains(line), "{output}");
    }
    until_it_has(lagging, last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_during_its_restart_exits_with_0_and_the_next_start_installs_the_snapshot() {
    let limits = tempfile::tempdir().unwrap();
    let preload = Preload::new();
    let World { members, relays } = &mut start(limits.path()).await;
    for (name, value) in preload.with(&[]) {
        members.cores[2].set(name, value);
    }
    assert!(members.cores[2].stop().await.success());
    members.cores[2].restart().await;

    relays.set(2, Network::CUT);
    let last = leave_behind(members).await;
    std::fs::write(preload.file("terminate"), "").unwrap();
    relays.set(2, Network::WHOLE);
    let lagging = &mut members.cores[2];
    assert_eq!(lagging.process().ended().await.code(), Some(0), "{}", lagging.output());

    std::fs::remove_file(preload.file("terminate")).unwrap();
    lagging.launch_again();
    until_it_has(lagging, last).await;
}
