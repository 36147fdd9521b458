//! Requests that the client compresses, and those that expand too far.

use std::io::Write;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::TIMEOUT;
use metastore_tests::client::raw::{Raw, framed};
use metastore_tests::client::requests::{key, put, watch, watch_create};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::store::Store;
use prost::Message;
use tonic::{Code, Status};

const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const GZIP: &[(&str, &str)] = &[("grpc-encoding", "gzip")];

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn flagged(message: &[u8]) -> Bytes {
    [&[1], &framed(message)[1..]].concat().into()
}

pub(crate) fn compressed(message: &impl Message) -> Bytes {
    flagged(&gzip(&message.encode_to_vec()))
}

async fn outcome(raw: &Raw, metadata: &[(&str, &str)], message: Bytes) -> Status {
    let mut call = raw.call_with(PUT, metadata).await.unwrap();
    call.send_last(message).unwrap();
    call.status().await
}

#[tokio::test]
async fn calls_and_streams_may_compress_each_message() {
    let store = Store::start().await;
    let raw = Raw::connect(&store.address).await.unwrap();
    let value = "v".repeat(1_000_000);
    let request = put("a", &value).encode_to_vec();
    let members = [gzip(&request[..100]), gzip(&request[100..])].concat();
    for message in [flagged(&gzip(&request)), flagged(&members), framed(&request)] {
        store.client.set("a", "before").await;
        let status = outcome(&raw, GZIP, message).await;
        assert_eq!(status.code(), Code::Ok, "{status}");
        assert!(store.client.value("a").await == value);
    }
    let mut call = raw.call_with("/etcdserverpb.Watch/Watch", GZIP).await.unwrap();
    let create = watch_create(watch("a"));
    call.send(
        [compressed(&create), framed(create.encode_to_vec()), compressed(&create)].concat().into(),
    )
    .unwrap();
    let mut responses = call.responses().await.unwrap();
    for id in 0..3 {
        let response = pb::WatchResponse::decode(responses.next().await.unwrap()).unwrap();
        assert_eq!((response.created, response.watch_id), (true, id));
    }
}

#[tokio::test]
async fn a_message_that_is_damaged_too_long_or_in_another_encoding_is_refused() {
    let store = Store::start().await;
    let raw = Raw::connect(&store.address).await.unwrap();
    let good = gzip(&put("a", "1").encode_to_vec());
    let mut wrong_checksum = good.clone();
    wrong_checksum[good.len() - 8] ^= 1;
    let trailing = [&good[..], b"trailing bytes"].concat();
    for damaged in [&good[..good.len() - 1], &wrong_checksum[..], &trailing[..], b"no gzip", b""] {
        assert_eq!(outcome(&raw, GZIP, flagged(damaged)).await.code(), Code::Internal);
    }
    assert_eq!(outcome(&raw, &[], flagged(&good)).await.code(), Code::Internal);
    let refused = outcome(&raw, &[("grpc-encoding", "deflate")], flagged(&good)).await;
    let text = r#"grpc: Decompressor is not installed for grpc-encoding "deflate""#;
    assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, text));
    let refused = outcome(&raw, GZIP, compressed(&put("a", vec![0; 1_600_000]))).await;
    assert_eq!(refused.message(), "etcdserver: request is too large");
    let refused = outcome(&raw, GZIP, compressed(&put("a", vec![0; 4 << 20]))).await;
    let text = "grpc: received message after decompression larger than max 2097152";
    assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, text));
    assert_eq!(store.client.get("a").await, None);
}

/// The calls keep their messages, because a rate limit delays them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expanded_messages_count_against_the_budget_of_their_client() {
    let delaying = [("METASTORE_RATE_LIMITS", "Range=1/1"), ("METASTORE_RATE_LIMIT_WAIT", "30s")];
    let mut core = Core::launch_with_memory(512, &delaying);
    core.ready().await;
    let before = core.peak_bytes();
    let raw = Raw::connect(&core.address()).await.unwrap();
    let message = compressed(&key(vec![7; 1_400_000]));
    let mut open = Vec::new();
    for _ in 0..200 {
        let mut call = raw.call_with("/etcdserverpb.KV/Range", GZIP).await.unwrap();
        call.send_last(message.clone()).unwrap();
        open.push(call);
    }
    eventually("most calls wait for memory", TIMEOUT, async || {
        let waiting = core.metric(r#"metastore_client_memory_waiting{kind="requests"}"#).await;
        waiting.filter(|waiting: &usize| *waiting > 150)
    })
    .await;
    let cost = core.peak_bytes() - before;
    assert!(cost < 128 << 20, "the calls cost {cost} bytes");
    core.client().set("a", "1").await;
}
