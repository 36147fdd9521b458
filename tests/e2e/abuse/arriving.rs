//! Requests that are never finished.

use metastore_tests::client::raw::{Raw, RawCall, begun};
use metastore_tests::client::requests::put;
use metastore_tests::client::{CallResult, TIMEOUT};
use metastore_tests::member::Core;
use metastore_tests::store::Store;
use prost::Message;
use tonic::Code;

const PUT: &str = "/etcdserverpb.KV/Put";

/// Requests that announce two megabytes and send one byte, and what all of them may cost.
const BEGUN: usize = 3_000;
const BEGUN_COST_MAX: u64 = 100 << 20;

/// Reserving the announced length is not free: with huge pages the first byte of each request takes
/// 2 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_is_taken_for_what_has_arrived_and_not_for_long() {
    let store = Store::start().await;
    let Some(core) = store.own_core("the memory of the process") else { return };
    store.client.set("a", "1").await;
    let before = core.peak_bytes();
    let raw = Raw::connect(&store.address).await.unwrap();
    let mut calls = Vec::new();
    for _ in 0..BEGUN {
        let mut call = raw.call(PUT).await.unwrap();
        call.send(begun(2_000_000, [0])).unwrap();
        calls.push(call);
    }
    store.client.set("a", "2").await;
    let assert_costs_little = || {
        let cost = core.peak_bytes() - before;
        assert!(cost < BEGUN_COST_MAX, "{BEGUN} bytes of requests cost {cost}");
    };
    assert_costs_little();
    for call in calls {
        let refused = call.status().await;
        let text =
            "metastore: the rest of the request did not arrive for 10 s; send the request again";
        assert_eq!((refused.code(), refused.message()), (Code::DeadlineExceeded, text));
    }
    assert_costs_little();
}

/// Requests that lack their last byte: 300 MB.
const HALF_SENT: usize = 150;
const HALF_SENT_BYTES: usize = 2_000_000;
const HALF_SENT_COST_MAX: u64 = 110 << 20;

/// Puts that are sent but for their last byte.
pub(crate) async fn half_sent(raw: &Raw, puts: usize) -> CallResult<Vec<RawCall>> {
    let message = put("half", vec![7; HALF_SENT_BYTES]).encode_to_vec();
    let message = begun(message.len(), &message[..message.len() - 1]);
    let mut calls = Vec::new();
    for _ in 0..puts {
        let mut call = raw.call(PUT).await?;
        call.send(message.clone())?;
        calls.push(call);
    }
    Ok(calls)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_sent_requests_share_a_part_of_memory_and_yield_it_to_others() {
    let mut core = Core::launch_with_memory(512, &[("METASTORE_MAX_REQUEST_BYTES", "3MiB")]);
    core.ready().await;
    let client = core.client();
    client.set("a", "1").await;
    let before = core.peak_bytes();
    let raw = Raw::connect(&core.address()).await.unwrap();
    let mut calls = half_sent(&raw, HALF_SENT).await.unwrap();
    let refused = tokio::time::timeout(TIMEOUT, calls.remove(0).status()).await;
    let refused = refused.expect("the oldest is refused");
    let text = "metastore: the request arrives too slowly, and other requests need its memory; \
                send it again";
    assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, text));
    client.set("a", "2").await;
    let mut newest = half_sent(&raw, 1).await.unwrap().remove(0);
    newest.send(vec![7].into()).unwrap();
    assert_eq!(newest.status().await.code(), Code::Ok);
    let cost = core.peak_bytes() - before;
    assert!(cost < HALF_SENT_COST_MAX, "{HALF_SENT} half-sent requests cost {cost} bytes");
}
