//! Many waiters, and long queues.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::raw::{Raw, framed};
use metastore_tests::client::requests::{Operation, delete_span, prefix, put, txn};
use metastore_tests::client::{Client, assert_refused};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Code;

use crate::calls::{grant, leader, lock, unlock, waiter};

const WAITERS: i64 = 10_000;
/// Calls that are begun together, so that none waits too long for the proposal queue.
const WAVE: i64 = 1000;
const BYTES_PER_WAITER: u64 = 16 << 10;

async fn until_count(client: &Client, name: &str, count: i64) {
    let request = pb::RangeRequest { count_only: true, ..prefix(name) };
    eventually(&format!("{name} has {count} keys"), 3 * LIMIT, async || {
        (client.range(request.clone()).await.unwrap().count == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_waiters_take_bounded_memory_and_an_unlock_serves_one() {
    let core = Core::start().await;
    let client = &core.client();
    let crowds = [core.client(), core.client()];
    grant(client, &[-1]).await;
    let mut held = lock(client, "n", -1).await.unwrap().key;
    let before = core.rss_bytes();
    let mut waiters = JoinSet::new();
    for lease in 1..=WAITERS {
        let client = crowds[lease as usize % 2].clone();
        waiters.spawn(async move {
            grant(&client, &[lease]).await;
            lock(&client, "n", lease).await.unwrap().key
        });
        if lease % WAVE == 0 {
            until_count(&core.client(), "n/", lease + 1).await;
        }
    }
    let each = core.rss_bytes().saturating_sub(before) / WAITERS as u64;
    eprintln!("{each} bytes for each waiter");
    assert!(each < BYTES_PER_WAITER, "{each} bytes for each waiter");
    client.set("other", "waiters hold no permits").await;
    let mut queue = client.range(prefix("n/")).await.unwrap().kvs;
    queue.sort_by_key(|kv| kv.create_revision);
    for next in &queue[1..=200] {
        assert!(waiters.try_join_next().is_none(), "only one is served");
        unlock(client, held).await.unwrap();
        held = timeout(LIMIT, waiters.join_next()).await.unwrap().unwrap().unwrap();
        assert_eq!(held, next.key);
    }
    drop(waiters);
    until_count(client, "n/", 1).await;
}

#[tokio::test]
async fn a_client_whose_waiters_take_too_much_memory_is_refused() {
    // One client may then hold 56 MiB.
    let mut core = Core::launch_with_memory(320, &[("METASTORE_MAX_KEY_BYTES", "1MiB")]);
    core.ready().await;
    let client = &core.client();
    let name = "n".repeat(400_000);
    let mut waiters = JoinSet::new();
    lock(client, &name, 0).await.unwrap();
    for _ in 0..30 {
        let client = client.clone();
        let name = name.clone();
        waiters.spawn(async move { lock(&client, &name, 0).await.map(drop) });
    }
    let refused = timeout(LIMIT, waiters.join_next()).await.unwrap().unwrap().unwrap();
    assert_refused(refused, Code::ResourceExhausted, "etcdserver: too many requests");
    let other = Client::from_address(&core.url(), [127, 0, 0, 2].into());
    lock(&other, "other", 0).await.expect("another client is served");
}

/// The keys take 12 MB, and a member keeps 8 MiB of one queue in memory.
#[tokio::test]
async fn a_queue_that_is_too_long_for_memory_keeps_its_order() {
    let core = Core::start().await;
    let client = &core.client();
    let key = |number: usize| format!("n/{number:04}{}", "k".repeat(10_000));
    for batch in (0..12).rev() {
        let puts = (0..100).map(|number| put(key(batch * 100 + number), "").op());
        client.txn(txn(puts)).await.unwrap();
    }
    assert_eq!(leader(client, "n").await.unwrap().kv.unwrap().key, key(1100));
    grant(client, &[0xa]).await;
    let waiting = waiter(client, "n", 0xa).await;
    client.delete(delete_span("n/0001", "n/9")).await.unwrap();
    waiting.assert_waits().await;
    unlock(client, key(0)).await.unwrap();
    waiting.ended().await.unwrap();
}

/// Each request has the name `e`, and 1 MiB in the unknown field 15.
#[tokio::test]
async fn observers_that_wait_for_a_leader_do_not_keep_their_requests() {
    const OBSERVERS: u64 = 150;
    const RECEIVED: &str = concat!(
        r#"grpc_server_msg_received_total{grpc_method="Observe","#,
        r#"grpc_service="v3electionpb.Election",grpc_type="server_stream"}"#
    );
    let core = Core::start().await;
    let request = framed([&b"\x0a\x01e\x7a\x80\x80\x40"[..], &vec![7; 1 << 20]].concat());
    let raw = Raw::connect(&core.address()).await.unwrap();
    let before = core.rss_bytes();
    let mut calls = Vec::new();
    for number in 1..=OBSERVERS {
        let mut call = raw.call("/v3electionpb.Election/Observe").await.unwrap();
        call.send_last(request.clone()).unwrap();
        calls.push(call);
        if number % 10 == 0 {
            let arrived = async || (core.metric(RECEIVED).await == Some(number)).then_some(());
            eventually("the requests have arrived", LIMIT, arrived).await;
        }
    }
    let grown = core.rss_bytes().saturating_sub(before);
    assert!(grown < 100 << 20, "the memory has grown by {grown} bytes");
    lock(&core.client(), "e", 0).await.unwrap();
    for call in calls {
        call.responses().await.unwrap().next().await.unwrap();
    }
}
