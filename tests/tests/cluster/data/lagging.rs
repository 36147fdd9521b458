//! A member that has missed more entries than the leader keeps.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{self, Limit};
use metastore_tests::client::requests::{key, prefix};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::LIMIT;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{logged, make_leader};
use metastore_tests::relay::{Network, Relays};

use crate::harness::world::World;

fn oldest_segment(core: &Core) -> Option<String> {
    let files = std::fs::read_dir(core.data().join("log")).ok()?.flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    names.filter(|name| name.ends_with(".log")).min()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_installs_its_snapshot_without_waiting_for_calls_that_cannot_finish() {
    let limits = tempfile::tempdir().unwrap();
    for limit in [Limit::KeptLogBytes, Limit::UnflushedEntries, Limit::SegmentBytes] {
        limit.shrink(limits.path(), limit.smallest()).unwrap();
    }
    let settings = [
        (failpoints::DIRECTORY, limits.path().to_str().unwrap()),
        ("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "1"),
        ("METASTORE_SHUTDOWN_GRACE", "5m"),
    ];
    let World { members, relays } = &World::start_with(3, &settings).await;
    make_leader(members, 0).await;
    let lagging = &members.cores[2];
    let client = members.client(0);
    Values::of(1_000_000).fill(&client, "large", 0..5, |_| 0).await;
    let to_lagging = Relays::start(&[lagging.port()]);
    let reader = Client::new(&to_lagging.urls[0]);
    reader.revision().await;

    relays.set(2, Network::CUT);
    let mut written = 0;
    eventually("both other members have truncated their logs", 3 * LIMIT, async || {
        client.set(numbered("k", written), Values::of(4000).get(written)).await;
        written += 1;
        let is_truncated = |core| oldest_segment(core).is_some_and(|it| &*it > "0000000020.log");
        members.cores[..2].iter().all(is_truncated).then_some(())
    })
    .await;
    // A write would time out. This response exceeds the client's window, and so waits for longer.
    to_lagging.set(0, Network::MUTE);
    let list = pb::RangeRequest { serializable: true, ..prefix("large") };
    let _reading = tokio::spawn(async move { reader.range(list).await });
    relays.set(2, Network::WHOLE);
    logged(lagging, "some requests did not finish before the shutdown").await;
    let last = key(numbered("k", written - 1));
    let has_last = async || lagging.client().range(last.clone()).await.ok()?.kvs.pop();
    eventually("the member serves the snapshot's data", LIMIT, has_last).await;
}
