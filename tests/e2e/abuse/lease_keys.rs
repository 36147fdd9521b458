//! A lease with more keys than core may keep in memory for a response.

use bytes::Bytes;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::raw::{Raw, Responses, framed};
use metastore_tests::client::requests::{delete, put};
use metastore_tests::client::{Client, assert_refused};
use metastore_tests::member::Core;
use prost::Message;
use tonic::Code;

/// 40 MB. One client gets at most 28 MiB of the budget for responses.
const KEYS: usize = 2000;
const KEY_BYTES: usize = 20_000;
const LONG_KEYS: (&str, &str) = ("METASTORE_MAX_KEY_BYTES", "1MiB");

/// Keys with the same number are neighbours.
fn long_key(number: usize, letter: &str) -> Bytes {
    format!("{number:05}{}", letter.repeat(KEY_BYTES)).into()
}

async fn attach(client: &Client, key: Bytes, lease: i64) {
    client.put(pb::PutRequest { lease, ..put(key, "") }).await.unwrap();
}

async fn large_lease(client: &Client) -> i64 {
    let lease = client.granted(3600).await;
    for number in 0..KEYS {
        attach(client, long_key(number, "a"), lease).await;
    }
    lease
}

/// The response has begun, and the rest of it waits until the caller reads it.
async fn ask_for_keys(raw: &Raw, id: i64) -> Responses {
    let mut call = raw.call("/etcdserverpb.Lease/LeaseTimeToLive").await.unwrap();
    call.send_last(framed(pb::LeaseTimeToLiveRequest { id, keys: true }.encode_to_vec())).unwrap();
    call.responses().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_a_lease_that_are_not_read_take_little_memory() {
    const COST_MAX: u64 = 200 << 20;
    let mut core = Core::start_with(&[LONG_KEYS]).await;
    let lease = large_lease(&core.client()).await;
    // Without the memory that the writes have taken.
    core.stop().await;
    core.restart().await;
    let before = core.rss_bytes();
    let raw = Raw::connect(&core.address()).await.unwrap();
    let mut responses = Vec::new();
    for _ in 0..10 {
        responses.push(ask_for_keys(&raw, lease).await);
    }
    let cost = core.peak_bytes().saturating_sub(before);
    assert!(cost < COST_MAX, "10 responses of 40 MB cost {cost} bytes");
    let first = pb::LeaseTimeToLiveResponse::decode(responses[0].next().await.unwrap()).unwrap();
    assert_eq!((first.id, first.granted_ttl), (lease, 3600));
    assert!(first.keys.into_iter().eq((0..KEYS).map(|number| long_key(number, "a"))));
}

#[tokio::test]
async fn keys_that_fit_in_memory_come_in_their_order() {
    let core = Core::start_with(&[LONG_KEYS]).await;
    let client = core.client();
    let id = client.granted(3600).await;
    let keys: Vec<_> = (0..40).map(|number| long_key(number, "a")).collect();
    for key in &keys {
        attach(&client, key.clone(), id).await;
    }
    let response = client.time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true }).await;
    assert!(response.unwrap().keys == keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_has_the_keys_of_one_moment_or_fails() {
    const CHANGED: &str =
        "metastore: the keys of the lease have changed while they were sent; ask again";
    let core = Core::start_with(&[LONG_KEYS]).await;
    let client = core.client();
    let lease = large_lease(&client).await;
    for (number, is_replaced) in [(KEYS - 2, true), (KEYS - 3, false)] {
        let raw = Raw::connect(&core.address()).await.unwrap();
        let mut response = ask_for_keys(&raw, lease).await;
        client.delete(delete(long_key(number, "a"))).await.unwrap();
        if is_replaced {
            // The length of the response stays the same.
            attach(&client, long_key(number, "b"), lease).await;
        }
        assert_refused(response.next().await.map(drop), Code::Unavailable, CHANGED);
    }
}
