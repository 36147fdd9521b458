//! The revision in the headers of a watch stream never falls, and clients can resume from it.

use std::collections::BTreeMap;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::checkers::watches::Headers;
use metastore_tests::client::requests::{watch, watch_create, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{numbered, revision};
use metastore_tests::data::Values;
use metastore_tests::store::Store;

fn from(start_revision: i64, create: pb::WatchCreateRequest) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { start_revision, ..create }
}

#[tokio::test]
async fn the_header_does_not_fall_while_a_watcher_catches_up() {
    const KEYS: usize = 400;
    let store = Store::start().await;
    let start = store.client.revision().await + 1;
    Values::of(20_000).fill(&store.client, "k", 0..KEYS, |_| 0).await;
    let create = watch_create(from(start, watch_prefix("k/")));
    let mut stream = Watching::open(&store.client, [create]).await.unwrap();
    let mut headers = Headers::default();
    let mut events = 0;
    while events < KEYS {
        let response = stream.next().await;
        headers.check(&response).unwrap();
        events += response.events.len();
    }
}

/// APISIX and confd resume after the header of a response with events.
#[tokio::test]
async fn a_short_history_is_complete_up_to_its_header() {
    let store = Store::start().await;
    let start = store.client.set("a", "1").await;
    // Core reads these events in several passes.
    Values::of(1).fill(&store.client, "other", 0..5_000, |_| 0).await;
    let newest = store.client.set("a", "2").await;
    let response = Watching::one(&store.client, from(start, watch("a"))).await.next().await;
    assert_eq!((revision(&response.header), response.events.len()), (newest, 2));
}

/// Each revision puts one key, so each watcher must get consecutive revisions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_that_come_and_go_on_one_stream_see_no_header_fall() {
    const WATCHERS: i64 = 30;
    let store = Store::start_with(&[("METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL", "100ms")]).await;
    if !store.is_ours("etcd orders only the responses of one watcher") {
        return;
    }
    let client = store.client.clone();
    let value = Values::of(20_000).get(0);
    let start = client.revision().await + 1;
    let quiet = pb::WatchCreateRequest { progress_notify: true, ..watch("quiet") };
    let mut stream = Watching::open(&client, [watch_create(quiet)]).await.unwrap();
    let writer = tokio::spawn(async move {
        for number in 0..10 * WATCHERS {
            client.set(numbered("k", number as usize), &value).await;
        }
    });
    let mut headers = Headers::default();
    let mut next = BTreeMap::<i64, i64>::new();
    let mut made = 0;
    let last = start + 10 * WATCHERS - 1;
    while made < WATCHERS || next.is_empty() || next.values().any(|next| *next <= last) {
        let response = stream.next().await;
        headers.check(&response).unwrap();
        let id = response.watch_id;
        let header = revision(&response.header);
        for event in &response.events {
            let next = next.get_mut(&id).unwrap();
            assert_eq!(event.kv.as_ref().unwrap().mod_revision, *next);
            *next += 1;
        }
        if response.canceled {
            next.remove(&id);
        } else if response.created && id > 0 {
            next.insert(id, start);
        } else if id == -1 {
            assert!(next.values().all(|next| *next > header), "progress {header}, and {next:?}");
        }
        if made < WATCHERS && header >= start + 10 * made {
            made += 1;
            let create = pb::WatchCreateRequest { watch_id: made, ..watch_prefix("k/") };
            stream.ask_progress().await;
            stream.create(from(start, create)).await;
            if made > 2 {
                stream.cancel(made - 2).await;
            }
        }
    }
    writer.await.unwrap();
}
