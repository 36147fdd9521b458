//! A client with gRPC's default limit of 4 MiB accepts every message that core has batched.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::numbered;
use metastore_tests::client::requests::{prefix, watch_create, watch_prefix};
use metastore_tests::member::Core;
use pb::kv_client::KvClient;
use pb::watch_client::WatchClient;

/// Each fits into a message alone. The small ones fill several passes of a watcher that catches up.
fn sizes() -> Vec<usize> {
    [vec![900_000, 3_500_000], vec![600; 1500], vec![3_500_000, 2_000_000, 2_500_000]].concat()
}

async fn filled() -> Core {
    let core = Core::start_with(&[("METASTORE_MAX_REQUEST_BYTES", "10MiB")]).await;
    let client = core.client();
    for (number, bytes) in sizes().into_iter().enumerate() {
        client.set(numbered("k", number), vec![7; bytes]).await;
    }
    core
}

#[tokio::test]
async fn events_are_batched_within_the_default_limit() {
    let core = filled().await;
    for (skipped, fragment) in [(0, false), (0, true), (2, false)] {
        let start_revision = 2 + i64::try_from(skipped).unwrap();
        let create = pb::WatchCreateRequest { start_revision, fragment, ..watch_prefix("k") };
        let mut client = WatchClient::new(core.client().channel());
        let stream = client.watch(tokio_stream::once(watch_create(create))).await;
        let mut stream = stream.unwrap().into_inner();
        let mut got = sizes()[..skipped].to_vec();
        while got.len() < sizes().len() {
            let events = stream.message().await.unwrap().unwrap().events;
            got.extend(events.into_iter().map(|event| event.kv.unwrap().value.len()));
        }
        assert_eq!(got, sizes());
    }
}

#[tokio::test]
async fn the_keys_of_a_range_stream_are_batched_within_the_default_limit() {
    let core = filled().await;
    let stream = KvClient::new(core.client().channel()).range_stream(prefix("k")).await;
    let mut stream = stream.unwrap().into_inner();
    let mut got = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        got.extend(message.range_response.unwrap().kvs.iter().map(|kv| kv.value.len()));
    }
    assert_eq!(got, sizes());
}
