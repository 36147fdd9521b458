//! A compaction that follows a large delete at once: watchers that were up to date get everything,
//! and the delete is never reported as refused.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::Event;
use metastore_tests::checkers::watches::Headers;
use metastore_tests::client::Client;
use metastore_tests::client::raw::{Raw, framed};
use metastore_tests::client::requests::{Operation, delete_span, put, txn, watch, watch_prefix};
use metastore_tests::client::watching::{Watching, briefs};
use metastore_tests::cluster::LIMIT;
use metastore_tests::data::{Values, count};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use prost::Message;
use tonic::Code;

#[derive(Clone, Copy, PartialEq)]
enum By {
    Range,
    Txn,
    Lease,
}

/// Watches the keys with their previous values, which fill the stream until the client reads.
async fn slow_watcher(core: &Core) -> Watching {
    let create = pb::WatchCreateRequest { prev_kv: true, fragment: true, ..watch_prefix("junk/") };
    Watching::one(&core.client(), create).await
}

async fn compact(client: &Client, physical: bool) -> i64 {
    let revision = client.revision().await;
    client.compact(pb::CompactionRequest { revision, physical }).await.unwrap();
    revision
}

/// The stream of [`slow_watcher`], with a watcher 7 that the delete does not concern.
async fn slow_watchers(core: &Core) -> Watching {
    let mut stream = slow_watcher(core).await;
    stream.create(pb::WatchCreateRequest { watch_id: 7, ..watch("other") }).await;
    assert!(stream.next().await.created);
    stream
}

/// Returns the revision of the first put, and the compacted one.
async fn write_and_compact(client: &Client) -> (i64, i64) {
    let first = client.set("other", "1").await;
    client.set("junk/new", "1").await;
    client.set("beside", "2").await;
    (first, compact(client, false).await)
}

async fn delete_junk(client: &Client, by: By, lease: i64) {
    let all = delete_span("junk/", "junk0");
    match by {
        By::Range => drop(client.delete(all).await.unwrap()),
        By::Txn => drop(client.txn(txn([put("beside", "1").op(), all.op()])).await.unwrap()),
        By::Lease => drop(client.revoke(pb::LeaseRevokeRequest { id: lease }).await.unwrap()),
    }
}

/// The events of the watchers 0 and 7, until the first has more than `keys`, the second has one,
/// and watcher 8 is refused as compacted.
async fn events_and_refusal(
    touched: &mut Watching,
    keys: usize,
    compacted: i64,
) -> (Vec<Event>, Vec<Event>) {
    let mut headers = Headers::default();
    let mut of_junk = Vec::new();
    let mut of_other = Vec::new();
    let mut is_refused = false;
    while of_junk.len() <= keys || of_other.is_empty() || !is_refused {
        let response = touched.next().await;
        headers.check(&response).unwrap();
        assert!(!response.canceled || response.watch_id == 8, "{response:?}");
        match response.watch_id {
            0 => of_junk.extend(response.events),
            7 => of_other.extend(response.events),
            _ => {
                assert!(response.events.is_empty());
                is_refused = response.compact_revision == compacted;
            }
        }
    }
    (of_junk, of_other)
}

async fn assert_history_is_kept(
    touched: &mut Watching,
    (values, keys): (&Values, usize),
    first: i64,
    compacted: i64,
) {
    // History is kept only for the watchers that were there.
    let late = pb::WatchCreateRequest { watch_id: 8, start_revision: first, ..watch("other") };
    touched.create(late).await;
    let (of_junk, of_other) = events_and_refusal(touched, keys, compacted).await;
    assert_eq!(briefs(&of_other), ["PUT other=1"]);
    assert_eq!(briefs(&of_junk[keys..]), ["PUT junk/new=1"]);
    for (number, event) in of_junk[..keys].iter().enumerate() {
        values.assert_is(event.prev_kv.as_ref().unwrap(), "junk", number);
    }
}

async fn watchers_outlive_a_compaction(by: By, keys: usize, value_bytes: usize) {
    let core = Core::start().await;
    let client = core.client();
    let values = Values::of(value_bytes);
    let lease = if by == By::Lease { client.granted(600).await } else { 0 };
    values.fill(&client, "junk", 0..keys, |_| lease).await;
    let mut touched = slow_watchers(&core).await;
    let mut untouched = Watching::one(&core.client(), watch("other")).await;
    let mut beside = Watching::one(&core.client(), watch("beside")).await;

    delete_junk(&client, by, lease).await;
    let (first, compacted) = write_and_compact(&client).await;

    assert_eq!(briefs(&untouched.events(1).await), ["PUT other=1"]);
    let expected = &["PUT beside=1", "PUT beside=2"][usize::from(by != By::Txn)..];
    assert_eq!(briefs(&beside.events(expected.len()).await), expected);
    assert_history_is_kept(&mut touched, (&values, keys), first, compacted).await;
    // The hold has ended, so this does not wait for a minute.
    client.set("last", "1").await;
    tokio::time::timeout(LIMIT, compact(&client, true)).await.expect("nothing holds history");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_outlive_the_delete_of_a_range_and_a_compaction() {
    watchers_outlive_a_compaction(By::Range, 2_500, 10_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_outlive_a_delete_in_a_transaction_and_a_compaction() {
    watchers_outlive_a_compaction(By::Txn, 3_000, 3_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_outlive_the_end_of_a_lease_and_a_compaction() {
    watchers_outlive_a_compaction(By::Lease, 2_500, 10_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_outlive_the_delete_of_few_large_values_and_a_compaction() {
    watchers_outlive_a_compaction(By::Range, 100, 100_000).await;
}

/// Takes a minute, most of it idle: that bound is its subject.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_do_not_read_hold_history_for_a_minute() {
    let core = Core::start().await;
    let client = core.client();
    // More than the memory for the responses of one client.
    Values::of(100_000).fill(&client, "junk", 0..400, |_| 0).await;
    let mut watcher = slow_watcher(&core).await;
    let request = pb::DeleteRangeRequest { prev_kv: true, ..delete_span("junk/", "junk0") };
    // Sends the request, and reads nothing of the response. tonic would hide the status of a
    // response that ends within a message.
    let connection = Raw::connect(&core.address()).await.unwrap();
    let mut deleting = connection.call("/etcdserverpb.KV/DeleteRange").await.unwrap();
    deleting.send_last(framed(request.encode_to_vec())).unwrap();
    let is_deleted = async || (count(&client, "junk/").await == 0).then_some(());
    eventually("the keys are deleted", LIMIT, is_deleted).await;
    client.set("junk/new", "1").await;
    client.set("junk/new", "2").await;
    let compacting = tokio::time::timeout(Duration::from_secs(120), compact(&client, true));
    let compacted = compacting.await.expect("the compaction stops waiting");

    let error = deleting.status().await;
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(error.message().contains("the request was applied"), "{error}");
    let mut response = watcher.next().await;
    while !response.canceled {
        response = watcher.next().await;
    }
    assert_eq!(response.compact_revision, compacted);
}
