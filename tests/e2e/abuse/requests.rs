//! Requests of a harmful size or shape.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::raw::{Raw, framed};
use metastore_tests::client::requests::{
    Operation, bytes, compare, delete, delete_everything, key, prefix, put, txn, watch_everything,
};
use metastore_tests::client::watching::{Watching, brief};
use metastore_tests::client::{Client, TIMEOUT, assert_refused, numbered, revision};
use metastore_tests::store::Store;
use pb::RangeRequest;
use pb::compare::{CompareResult, TargetUnion};
use tonic::Code;

/// What is deleted at once: 200 MB.
const DELETED: usize = 200;
const DELETED_BYTES: usize = 1_000_000;
/// Resident memory that it may cost, filling caches and memtables included: what is deleted is held
/// once.
const DELETE_COST_MAX: u64 = 550 << 20;

/// The same for responses: 64 MiB wait for their clients, the rest is read when they take it.
const RESPONSE_COST_MAX: u64 = 160 << 20;

#[tokio::test]
async fn a_value_of_ten_mebibytes_is_refused_by_the_transport() {
    let store = Store::start().await;
    let refused = store.client.put(put("a", vec![0; 10 << 20])).await;
    let text = "grpc: received message larger than max (10485768 vs. 2097152)";
    assert_refused(refused, Code::ResourceExhausted, text);
    assert_eq!(store.client.get("a").await, None);
    store.client.set("a", "1").await;
}

#[tokio::test]
async fn a_transaction_of_ten_thousand_operations_is_refused() {
    let store = Store::start().await;
    let request = txn((0..10_000).map(|number| put(numbered("k", number), "").op()));
    let text = "etcdserver: too many operations in txn request";
    assert_refused(store.client.txn(request).await, Code::InvalidArgument, text);
}

/// Resident memory that reading a refused transaction may cost.
const REFUSED_COST_MAX: u64 = 40 << 20;

#[tokio::test]
async fn a_transaction_of_a_million_empty_operations_is_not_even_decoded() {
    let store = Store::start().await;
    store.client.set("a", "1").await;
    let before = store.core.as_ref().map(|core| core.peak_bytes());
    let raw = Raw::connect(&store.address).await.unwrap();
    let mut call = raw.call("/etcdserverpb.KV/Txn").await.unwrap();
    call.send_last(framed(b"\x12\0".repeat(1_040_000))).unwrap();
    let refused = call.status().await;
    let text = "etcdserver: too many operations in txn request";
    assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, text));
    if let (Some(core), Some(before)) = (&store.core, before) {
        let cost = core.peak_bytes() - before;
        assert!(cost < REFUSED_COST_MAX, "{cost} bytes for a request of two million");
    }
}

fn nested(depth: usize) -> pb::TxnRequest {
    (0..depth).fold(txn([put("deep", "1").op()]), |inner, _| txn([inner.op()]))
}

#[tokio::test]
async fn deep_nesting_is_refused() {
    let store = Store::start().await;
    store.client.txn(nested(20)).await.unwrap();
    assert_eq!(store.client.value("deep").await, "1");
    store.client.delete(delete("deep")).await.unwrap();
    let text = "etcdserver: too many operations in txn request";
    let refused = store.client.txn(nested(1_000)).await;
    assert_refused(refused, Code::InvalidArgument, text);
    assert_eq!(store.client.value("deep").await, "");
}

#[tokio::test]
async fn odd_numbers_do_no_harm() {
    let store = Store::start().await;
    let client = &store.client;
    let newest = client.set("a", "1").await;
    let future = RangeRequest { revision: i64::MAX, ..key("a") };
    assert_eq!(client.range(future).await.unwrap_err().code(), Code::OutOfRange);
    let lowest = RangeRequest { revision: i64::MIN, limit: i64::MIN, ..key("a") };
    assert_eq!(client.range(lowest).await.unwrap().kvs.len(), 1);
    let limit = RangeRequest { limit: i64::MAX, min_mod_revision: i64::MIN, ..key("a") };
    assert_eq!(client.range(limit).await.unwrap().kvs.len(), 1);
    let compact = pb::CompactionRequest { revision: i64::MAX, physical: true };
    assert_eq!(client.compact(compact).await.unwrap_err().code(), Code::OutOfRange);
    for ttl in [-1, i64::MIN] {
        let granted = client.grant(pb::LeaseGrantRequest { ttl, id: 0 }).await.unwrap();
        assert_eq!(granted.ttl, 2, "a lease of {ttl} s");
    }
    assert_eq!(client.revision().await, newest);
}

/// A million; fewer in a slow build.
const MANY: usize = if cfg!(debug_assertions) { 100_000 } else { 1_000_000 };
const IN_FLIGHT: usize = 32;

async fn fill(client: &Client) {
    let mut tasks = tokio::task::JoinSet::new();
    let mut starts = (0..MANY).step_by(100);
    while !tasks.is_empty() || starts.len() > 0 {
        while tasks.len() < IN_FLIGHT
            && let Some(start) = starts.next()
        {
            let puts = (start..start + 100).map(|number| put(numbered("k", number), "").op());
            let client = client.clone();
            let request = txn(puts);
            tasks.spawn(async move { client.txn(request).await.unwrap() });
        }
        tasks.join_next().await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_delete_of_a_million_keys_is_one_revision() {
    let store = Store::start().await;
    let client = &store.client;
    fill(client).await;
    let before = client.set("other", "1").await;
    let mut stream = Watching::one(client, watch_everything()).await;
    let deleted = client.delete(delete_everything()).await.unwrap();
    assert_eq!((deleted.deleted, revision(&deleted.header)), (MANY as i64 + 1, before + 1));
    let response = tokio::time::timeout(TIMEOUT, stream.next()).await.unwrap();
    assert_eq!((response.events.len(), response.fragment), (MANY + 1, false));
    assert_eq!(brief(&response.events[0]), "DELETE k/00000000");
    client.set("a", "1").await;
    assert_eq!(
        client.range(metastore_tests::client::requests::everything()).await.unwrap().count,
        1
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_of_many_large_values_does_not_cost_several_times_what_they_take() {
    let store = Store::start().await;
    let value = vec![7; DELETED_BYTES];
    for number in 0..DELETED {
        store.client.put(put(numbered("k", number), &value)).await.unwrap();
    }
    let before = store.core.as_ref().map(|core| core.rss_bytes());
    let newest = store.client.revision().await;
    let deleted = store.client.delete(delete_everything()).await.unwrap();
    assert_eq!(deleted.deleted, DELETED as i64);
    if let (Some(core), Some(before)) = (&store.core, before) {
        let cost = core.peak_bytes().saturating_sub(before);
        assert!(cost < DELETE_COST_MAX, "the delete costs {cost} bytes");
    }
    let last = numbered("k", DELETED - 1);
    let older = RangeRequest { revision: newest, ..key(last) };
    assert_eq!(store.client.range(older).await.unwrap().kvs[0].value.len(), DELETED_BYTES);
}

/// A request of 2 KB that also writes reads 500 MB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranges_of_a_transaction_take_no_memory_of_apply() {
    const RANGES: usize = 127;
    let store = Store::start().await;
    let value = vec![7; 40_000];
    for number in 0..100 {
        store.client.put(put(numbered("k", number), &value)).await.unwrap();
    }
    let before = store.core.as_ref().map(|core| core.rss_bytes());
    let ranges = (0..RANGES).map(|_| prefix("k").op());
    let request = txn(ranges.chain([put("k", "written after the ranges").op()]));
    let response = store.client.txn(request).await.unwrap();
    let found = |operation: &pb::ResponseOp| match &operation.response {
        Some(pb::response_op::Response::ResponseRange(range)) => range.kvs.len(),
        _ => 0,
    };
    assert_eq!(response.responses.iter().map(found).sum::<usize>(), RANGES * 100);
    if let (Some(core), Some(before)) = (&store.core, before) {
        let cost = core.peak_bytes().saturating_sub(before);
        assert!(cost < RESPONSE_COST_MAX, "the response costs {cost} bytes");
    }
}

#[tokio::test]
async fn compares_that_would_hold_up_all_writes_are_refused() {
    let store = Store::start().await;
    if !store.is_ours("it lets all writes wait for the compares") {
        return;
    }
    for number in 0..4 {
        store.client.put(put(numbered("k", number), vec![7; 1 << 20])).await.unwrap();
    }
    let every = |relation, operand| pb::Compare {
        range_end: bytes("l"),
        ..compare("k", relation, operand)
    };
    let value = || every(CompareResult::Greater, TargetUnion::Value(bytes("\x01")));
    let request = |compare| pb::TxnRequest { compare, ..txn([put("a", "1").op()]) };
    let text = "metastore: the compares in txn request look at more than 2,000,000 keys; compare fewer keys";
    let refused = store.client.txn(request(vec![value(); 128])).await;
    assert_refused(refused, Code::InvalidArgument, text);
    let mut read = request(vec![value(); 128]);
    read.success = vec![key("a").op()];
    assert_refused(store.client.txn(read).await, Code::InvalidArgument, text);
    let one = store.client.txn(request(vec![value()])).await.unwrap();
    assert!(one.succeeded);
    // One key is enough to know these.
    let exists = every(CompareResult::Greater, TargetUnion::Version(0));
    assert!(store.client.txn(request(vec![exists; 128])).await.unwrap().succeeded);
}
