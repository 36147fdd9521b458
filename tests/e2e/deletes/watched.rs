//! What clients see of a large delete: one revision, whole, with the previous versions if they ask,
//! and core holds no more of it than a part.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::Event;
use metastore_tests::client::requests::{delete_span, prefix_end, watch_prefix};
use metastore_tests::client::watching::{Watching, briefs};
use metastore_tests::client::{Client, numbered};
use metastore_tests::data::Values;
use metastore_tests::member::Core;

const VALUE_BYTES: usize = 100_000;
/// 300 MB. More keys than core deletes at once.
const VALUES: usize = 3_000;
/// A debug build takes up to 310 MiB. With all values in memory it would take 400 MiB.
const MEMORY_MAX: u64 = 350 << 20;

async fn delete(client: &Client, prev_kv: bool) -> pb::DeleteRangeResponse {
    let all = delete_span("k/", prefix_end(b"k/"));
    client.delete(pb::DeleteRangeRequest { prev_kv, ..all }).await.expect("a delete")
}

async fn watching(client: &Client, prev_kv: bool, fragment: bool) -> Watching {
    Watching::one(client, pb::WatchCreateRequest { prev_kv, fragment, ..watch_prefix("k/") }).await
}

fn assert_deletes_in_order(events: &[Event], values: Option<&Values>) {
    for (number, event) in events.iter().enumerate() {
        assert_eq!(event.r#type, 1, "{number} is a delete");
        assert_eq!(event.kv.as_ref().unwrap().key, numbered("k", number));
        match (values, &event.prev_kv) {
            (Some(values), Some(previous)) => values.assert_is(previous, "k", number),
            (None, None) => {}
            _ => panic!("event {number} has {}", if values.is_some() { "none" } else { "one" }),
        }
    }
}

#[track_caller]
fn assert_modest(core: &Core) {
    let peak = core.peak_bytes();
    assert!(peak < MEMORY_MAX, "{} MiB of memory", peak >> 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_gets_a_large_delete_in_one_message() {
    let core = Core::start().await;
    let client = core.client();
    let values = Values::of(VALUE_BYTES);
    values.fill(&client, "k", 0..VALUES, |_| 0).await;
    let mut plain = watching(&core.client(), false, false).await;
    let mut with_previous = watching(&core.client(), true, false).await;
    let mut in_fragments = watching(&core.client(), true, true).await;
    assert_eq!(delete(&client, false).await.deleted, VALUES as i64);
    // What is sent stays readable, although it is compacted meanwhile.
    let newest = client.revision().await;
    client.compact(pb::CompactionRequest { revision: newest, physical: false }).await.unwrap();

    assert_deletes_in_order(&plain.next().await.events, None);
    assert_deletes_in_order(&with_previous.next().await.events, Some(&values));
    let mut events = Vec::new();
    let mut is_part = true;
    while is_part {
        let response = in_fragments.next().await;
        is_part = response.fragment;
        events.extend(response.events);
    }
    assert_eq!(events.len(), VALUES);
    assert_eq!(core.metric("etcd_debugging_mvcc_events_total").await, Some(3 * VALUES));
    assert_deletes_in_order(&events, Some(&values));
    assert_modest(&core);
}

/// etcd's Go client drops such a response, or the fragments before it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_other_response_comes_between_the_fragments_of_a_revision() {
    const KEYS: usize = 400;
    let core = Core::start().await;
    let client = core.client();
    Values::of(VALUE_BYTES).fill(&client, "k", 0..KEYS, |_| 0).await;
    let mut stream = watching(&core.client(), true, true).await;
    stream.create(watch_prefix("other/")).await;
    assert!(stream.next().await.created);
    delete(&client, false).await;
    let mut response = stream.next().await;
    let mut fragments = 1;
    let mut events = response.events.len();
    while response.fragment {
        client.set("other/a", "1").await;
        stream.create(watch_prefix("third/")).await;
        response = stream.next().await;
        assert_eq!((response.watch_id, response.created), (0, false));
        fragments += 1;
        events += response.events.len();
    }
    assert!(fragments > 10 && events == KEYS, "{events} events in {fragments} fragments");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_part_of_a_large_delete_is_joined_with_the_rest_of_a_history() {
    let core = Core::start().await;
    let client = core.client();
    let start_revision = client.set("k/watched", "1").await;
    Values::of(1).fill(&client, "k", 0..70_000, |_| 0).await;
    delete(&client, false).await;
    let newest = client.set("k/watched", "2").await;
    let create = pb::WatchCreateRequest { start_revision, ..watch_prefix("k/watched") };
    let response = Watching::one(&client, create).await.next().await;
    assert_eq!(
        briefs(&response.events),
        ["PUT k/watched=1", "DELETE k/watched", "PUT k/watched=2"]
    );
    assert_eq!(response.header.unwrap().revision, newest);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_returns_all_that_it_removed() {
    let core = Core::start().await;
    let client = core.client();
    let values = Values::of(VALUE_BYTES);
    values.fill(&client, "k", 0..VALUES, |_| 0).await;
    let deleted = delete(&client, true).await;
    assert_eq!((deleted.deleted, deleted.prev_kvs.len()), (VALUES as i64, VALUES));
    deleted.prev_kvs.iter().enumerate().for_each(|(number, kv)| values.assert_is(kv, "k", number));
    assert_modest(&core);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_large_values_are_not_held_together() {
    const LARGE: usize = 1 << 20;
    const FEW: usize = 300;
    let core = Core::start().await;
    let client = core.client();
    let values = Values::of(LARGE);
    values.fill(&client, "k", 0..FEW, |_| 0).await;
    let mut watcher = watching(&core.client(), true, false).await;
    delete(&client, false).await;
    let events = watcher.events(FEW).await;
    assert_deletes_in_order(&events, Some(&values));
    assert_modest(&core);
}
