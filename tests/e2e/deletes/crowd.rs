//! Very many small keys, deleted at once: what counts is their number.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    delete_span, prefix, prefix_end, put, watch, watch_prefix,
};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, TIMEOUT, numbered, revision};
use metastore_tests::data::{Values, count, in_the_middle};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

const CROWD: usize = 100_000;
const OTHERS: usize = 300;
const VALUE_BYTES: usize = 5;
/// Memory for one part of a delete, and for its rows until they are flushed.
const COST_MAX: u64 = 80 << 20;

async fn delete_crowd(client: &Client) {
    let result = client.delete(delete_span("k/", prefix_end(b"k/"))).await;
    // On a busy machine the response may come too late. The keys are deleted all the same.
    if result.is_err() {
        eventually("they are deleted", TIMEOUT, async || {
            (count(client, "k/").await == 0).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_that_is_cut_is_done_whole_at_one_revision() {
    let mut core = Core::start().await;
    let client = core.client();
    Values::of(VALUE_BYTES).fill(&client, "k", 0..CROWD, |_| 0).await;
    let before = client.set("kept", "1").await;
    tokio::select! {
        () = delete_crowd(&client) => panic!("it is to be cut"),
        () = in_the_middle(&core) => {}
    }
    core.kill();
    core.restart().await;
    let client = core.client();
    assert_eq!((count(&client, "k/").await, count(&client, "kept").await), (0, 1));
    let old = pb::RangeRequest { revision: before, count_only: true, ..prefix("k/") };
    let old = client.range(old).await.expect("a count");
    assert_eq!((old.count, revision(&old.header)), (CROWD as i64, before + 1));
    let create = pb::WatchCreateRequest { start_revision: before + 1, ..watch_prefix("k/") };
    let events = Watching::one(&client, create).await.next().await.events;
    assert_eq!(events.len(), CROWD, "in one message");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_number_of_deleted_keys_takes_no_memory() {
    let core = Core::start().await;
    let client = core.client();
    Values::of(VALUE_BYTES).fill(&client, "k", 0..CROWD, |_| 0).await;
    let before = core.rss_bytes();
    delete_crowd(&client).await;
    let cost = core.peak_bytes().saturating_sub(before);
    assert!(cost < COST_MAX, "{CROWD} deleted keys cost {cost} bytes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_of_other_keys_do_not_wait_for_a_large_delete() {
    let core = Core::start().await;
    let client = core.client();
    Values::of(VALUE_BYTES).fill(&client, "k", 0..CROWD, |_| 0).await;
    let mut others = Vec::new();
    for number in 0..OTHERS {
        others.push(Watching::one(&client, watch(numbered("other", number))).await);
    }
    delete_crowd(&client).await;
    for (number, other) in others.iter_mut().enumerate() {
        client.put(put(numbered("other", number), "1")).await.expect("a put");
        assert_eq!(other.events(1).await.len(), 1);
    }
}
