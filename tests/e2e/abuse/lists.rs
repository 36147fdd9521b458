//! Reads of much data: they take little memory, read no more than they need, and other clients do
//! not wait for them.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::raw::{Raw, Responses, framed};
use metastore_tests::client::requests::{Operation, key, prefix, put, txn};
use metastore_tests::client::{Client, TIMEOUT, numbered};
use metastore_tests::data::Values;
use metastore_tests::member::Core;
use metastore_tests::store::Store;
use pb::range_request::SortOrder;
use pb::range_request::SortTarget::{Create, Key, Mod, Value};
use pb::response_op::Response;
use pb::{PutRequest, RangeRequest};
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Code;

/// With such values a few keys have much data.
const LARGE: usize = 1_000_000;

async fn fill(client: &Client, value_bytes: usize, keys: usize) {
    Values::of(value_bytes).fill(client, "k", 0..keys, |_| 0).await;
}

/// Calls this method of KV. The response has begun, and the rest of it waits until the caller reads
/// it.
async fn unread(raw: &Raw, method: &str, request: &impl Message) -> Responses {
    let mut call = raw.call(&format!("/etcdserverpb.KV/{method}")).await.unwrap();
    call.send_last(framed(request.encode_to_vec())).unwrap();
    call.responses().await.unwrap()
}

/// Asks for all keys.
async fn begun(raw: &Raw) -> Responses {
    unread(raw, "Range", &prefix("k")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_that_are_not_read_share_a_part_of_memory() {
    /// 64 MiB wait for their clients. The rest is what caches and buffers take.
    const COST_MAX: u64 = 160 << 20;
    let store = Store::start().await;
    fill(&store.client, LARGE, 50).await;
    let before = store.core.as_ref().map(Core::rss_bytes);
    let raw = Raw::connect(&store.address).await.unwrap();
    let mut lists = Vec::new();
    for _ in 0..8 {
        lists.push(begun(&raw).await);
    }
    if let (Some(core), Some(before)) = (&store.core, before) {
        let cost = core.peak_bytes().saturating_sub(before);
        assert!(cost < COST_MAX, "8 lists of 50 MB cost {cost} bytes");
    }
    let first = pb::RangeResponse::decode(lists[0].next().await.unwrap()).unwrap();
    assert_eq!(first.kvs.len(), 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_values_that_are_not_read_share_a_part_of_memory() {
    unread_values(65_535).await;
}

/// What the connection keeps is a slice of the value, and keeps all of it in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_that_are_read_but_for_their_end_count_too() {
    unread_values(LARGE as u32).await;
}

async fn unread_values(window: u32) {
    const CALLS: usize = 250;
    const COST_MAX: u64 = 160 << 20;
    let mut core = Core::start().await;
    fill(&core.client(), LARGE, CALLS).await;
    // Without the memory that the writes have taken.
    core.stop().await;
    core.restart().await;
    let before = core.rss_bytes();
    let raw = Raw::connect_with(&core.address(), window).await.unwrap();
    let mut responses = Vec::new();
    for number in 0..CALLS {
        let replacing = PutRequest { prev_kv: true, ..put(numbered("k", number), "small") };
        responses.push(match number % 3 {
            0 => unread(&raw, "Range", &key(numbered("k", 1))).await,
            1 => unread(&raw, "RangeStream", &key(numbered("k", 0))).await,
            _ => unread(&raw, "Put", &replacing).await,
        });
    }
    let cost = core.peak_bytes().saturating_sub(before);
    assert!(cost < COST_MAX, "{CALLS} values of 1 MB cost {cost} bytes");
    let values = Values::of(LARGE);
    let read = responses.into_iter().enumerate().map(async |(number, mut response)| {
        let message = response.next().await.unwrap();
        (number, message)
    });
    for (number, message) in read.collect::<JoinSet<_>>().join_all().await {
        let (value, of) = match number % 3 {
            0 => (pb::RangeResponse::decode(message).unwrap().kvs.remove(0).value, 1),
            1 => {
                let part = pb::RangeStreamResponse::decode(message).unwrap();
                (part.range_response.unwrap().kvs.remove(0).value, 0)
            }
            _ => (pb::PutResponse::decode(message).unwrap().prev_kv.unwrap().value, number),
        };
        assert!(value == values.get(of), "response {number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_key_is_found_without_all_others_in_memory() {
    const KEYS: usize = 80;
    const COST_MAX: u64 = 40 << 20;
    let store = Store::start().await;
    fill(&store.client, LARGE, KEYS).await;
    let before = store.core.as_ref().map(Core::rss_bytes);
    for target in [Key, Create, Mod] {
        let sort_order = SortOrder::Descend.into();
        let sort_target = target.into();
        let last = RangeRequest { limit: 1, sort_order, sort_target, ..prefix("k") };
        let response = store.client.range(last).await.unwrap();
        assert_eq!((response.kvs.len(), response.count), (1, KEYS as i64), "{target:?}");
    }
    if let (Some(core), Some(before)) = (&store.core, before) {
        let cost = core.peak_bytes().saturating_sub(before);
        assert!(cost < COST_MAX, "the last of 80 MB costs {cost} bytes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_keys_reads_no_values() {
    let mut core = Core::start().await;
    fill(&core.client(), LARGE, 20).await;
    // After a restart no value is in memory.
    core.stop().await;
    core.restart().await;
    let before = core.process().read_bytes();
    let keys_only = RangeRequest { keys_only: true, ..prefix("k") };
    assert_eq!(core.client().range(keys_only).await.unwrap().kvs.len(), 20);
    let read = core.process().read_bytes() - before;
    assert!(read < LARGE as u64, "{read} bytes are read for 20 keys");
}

/// `make bench ONLY=lists` measures how long such clients wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_clients_of_a_thread_are_served_beside_large_lists() {
    let store = Store::start_with(&[("METASTORE_SERVING_THREADS", "1")]).await;
    fill(&store.client, LARGE, 50).await;
    let raw = Raw::connect(&store.address).await.unwrap();
    let lists = std::iter::repeat_n(raw, 20).map(async |raw| drop(begun(&raw).await));
    let lists = tokio::spawn(lists.collect::<JoinSet<()>>().join_all());
    while !lists.is_finished() {
        let small = async {
            store.client.get("small").await;
            store.client.txn(txn([key("small").op()])).await.unwrap();
        };
        timeout(TIMEOUT, small).await.expect("reads of one key hang beside the lists");
    }
    lists.await.unwrap();
}

async fn many_keys() -> Store {
    let store = Store::start().await;
    fill(&store.client, 100, 20_000).await;
    store
}

/// In one queue with the hashes, the transaction would be the last to finish.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_does_not_wait_for_hashes() {
    const HASHES: usize = 100;
    let store = many_keys().await;
    let hashes = std::iter::repeat_n(store.client.clone(), HASHES).map(async |client| {
        client.hash_kv(pb::HashKvRequest { revision: 0 }).await.unwrap();
    });
    let mut hashes: JoinSet<()> = hashes.collect();
    // While the first one runs, the others queue up.
    hashes.join_next().await.unwrap().unwrap();
    store.client.txn(txn([key("small").op()])).await.unwrap();
    while let Some(hashed) = hashes.try_join_next() {
        hashed.unwrap();
    }
    assert!(!hashes.is_empty(), "the transaction finished after all {HASHES} hashes");
}

/// No metric counts visited keys. CPU time grows with them, and not with the load of the machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_lists_one_key_does_not_visit_all() {
    const LISTS: usize = 10;
    let store = many_keys().await;
    let Some(core) = store.own_core("the CPU time of the process") else { return };
    let before = core.cpu_ticks();
    for _ in 0..LISTS {
        store.client.range(prefix("k")).await.unwrap();
    }
    let listed = core.cpu_ticks();
    let first = RangeRequest { limit: 1, ..prefix("k") };
    let operations = std::iter::repeat_n(first.op(), 127).chain([put("a", "1").op()]);
    store.client.txn(txn(operations)).await.unwrap();
    let lists = listed - before;
    let write = core.cpu_ticks() - listed;
    assert!(write < lists, "127 single keys cost {write} ticks, and {LISTS} lists of all {lists}");
}

fn rows(operation: &pb::ResponseOp) -> usize {
    let Some(Response::ResponseRange(range)) = &operation.response else { panic!("{operation:?}") };
    range.kvs.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_returns_all_keys_or_that_they_are_compacted() {
    const FEW: usize = 100;
    let store = Store::start().await;
    let client = &store.client;
    let few = Values::of(100);
    fill(client, 100, 10_000).await;
    for _ in 0..3 {
        few.fill(client, "few", 0..FEW, |_| 0).await;
        let revision = client.revision().await;
        few.fill(client, "few", 0..FEW, |_| 0).await;
        // The first range visits many keys, and meanwhile those of the second one are compacted.
        let slow = RangeRequest { limit: 1, sort_target: Value.into(), revision, ..prefix("k") };
        let request = txn([slow.op(), RangeRequest { revision, ..prefix("few") }.op()]);
        let reader = client.clone();
        let refused = tokio::spawn(async move {
            loop {
                match reader.txn(request.clone()).await {
                    Ok(response) => {
                        assert_eq!(rows(&response.responses[1]), FEW, "keys are missing");
                    }
                    Err(refused) => return refused.code(),
                }
            }
        });
        client.compact_to(client.revision().await).await;
        assert_eq!(refused.await.unwrap(), Code::OutOfRange);
    }
}
