//! Values that miss the page cache: workers do not wait for them, watches keep their order, and
//! lists leave the log its share of the volume.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{self, Limit};
use metastore_messages::mvccpb::Event;
use metastore_messages::v3electionpb::LeaderRequest;
use metastore_messages::v3electionpb::election_client::ElectionClient;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_messages::v3lockpb::{LockRequest, UnlockRequest};
use metastore_tests::client::requests::{
    Operation, delete, delete_span, key, prefix, put, span, txn, watch, watch_cancel, watch_create,
    watch_prefix,
};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, numbered, revision};
use metastore_tests::cluster::LIMIT;
use metastore_tests::data::{Values, tables};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::seed::seeded;
use rand::RngExt;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::harness::preload::Preload;

const KEYS: usize = 1200;
const VALUE_BYTES: usize = 10_000;
/// Core then behaves as if reads had just missed the page cache, however the test is scheduled.
const ALWAYS_MISSING: (Limit, usize) = (Limit::MissIntervalSeconds, 1);

/// One member with one worker. Its keys `k/…` have large values, none of which is cached.
struct ColdStore {
    core: Core,
    disk: Preload,
    values: Values,
    client: Client,
    _limits: TempDir,
}

impl ColdStore {
    async fn start(shrunk: &[(Limit, usize)]) -> Self {
        let disk = Preload::new();
        let limits = tempfile::tempdir().unwrap();
        let variables = [
            ("METASTORE_SERVING_THREADS", "1"),
            (failpoints::DIRECTORY, limits.path().to_str().unwrap()),
        ];
        let core = Core::start_with(&disk.with(&variables)).await;
        let values = Values::of(VALUE_BYTES);
        values.fill(&core.client(), "k", 0..KEYS, |_| 0).await;
        for (limit, value) in shrunk {
            limit.shrink(limits.path(), *value).unwrap();
        }
        let mut store = Self { client: core.client(), core, disk, values, _limits: limits };
        store.restart_cold().await;
        store
    }

    async fn restart_cold(&mut self) {
        self.core.stop().await;
        self.core.restart().await;
        self.client = self.core.client();
        self.disk.delay_reads(2);
    }

    /// RocksDB compacts small files about a second after a start, and drops their cached blocks.
    async fn settle(&self) {
        let are_settled = async || {
            let before = tables(&self.core);
            sleep(Duration::from_secs(3)).await;
            (tables(&self.core) == before).then_some(())
        };
        eventually("the tables stay the same", LIMIT, are_settled).await;
    }

    /// Gives the key the value with the number `KEYS + number`.
    async fn update(&self, number: usize) -> i64 {
        self.client.set(numbered("k", number), self.values.get(KEYS + number)).await
    }

    #[track_caller]
    fn assert_is_update(&self, event: &Event, number: usize) {
        let kv = event.kv.as_ref().unwrap();
        assert_eq!(kv.key, numbered("k", number));
        assert!(kv.value == self.values.get(KEYS + number), "the new value of {number}");
        self.values.assert_is(event.prev_kv.as_ref().unwrap(), "k", number);
    }

    /// Updates a key that a watcher wants, and returns while its previous value is being read.
    async fn update_while_reads_hang(&self, number: usize) -> i64 {
        self.disk.hold_reads();
        let updated =
            timeout(LIMIT, self.update(number)).await.expect("the write waits for a read");
        eventually("a read hangs", LIMIT, async || self.disk.is_read_held().then_some(())).await;
        updated
    }

    /// The reads from the disk since the last call must have been made by pool threads. The worker
    /// makes the first one, and another after each pause of a second.
    #[track_caller]
    fn assert_worker_was_free(&self, what: &str, reads_min: usize) {
        let misses = self.disk.take_misses();
        let by_worker = misses.iter().filter(|miss| miss.thread.starts_with("serve-")).count();
        assert!(misses.len() >= reads_min, "{what}: only {} reads", misses.len());
        assert!(by_worker <= misses.len() / 5, "{what}: {by_worker} of {}", misses.len());
    }
}

fn with_previous(start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { prev_kv: true, start_revision, ..watch_prefix("k") }
}

fn written_at(event: &Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_a_previous_value_is_read_calls_are_served_and_the_stream_keeps_its_order() {
    let store = ColdStore::start(&[ALWAYS_MISSING]).await;
    let client = &store.client;
    let lease = client.granted(60).await;
    let mut stream = Watching::one(client, with_previous(0)).await;
    stream.create(watch("small")).await;
    assert!(stream.next().await.created);

    let updated = store.update_while_reads_hang(7).await;
    let other_calls = async {
        let small = client.set("small", "value").await;
        assert_eq!(client.value("small").await, "value");
        assert_eq!(client.keep_alive(&[lease]).await.unwrap()[0].ttl, 60);
        small
    };
    let small = timeout(LIMIT, other_calls).await.expect("the worker waits for the read");
    stream.ask_progress().await;
    let early = timeout(Duration::from_millis(500), stream.wait()).await;
    assert!(early.is_err(), "{early:?} has overtaken the event");

    store.disk.release_reads();
    let first = stream.next().await;
    assert_eq!(revision(&first.header), updated);
    store.assert_is_update(&first.events[0], 7);
    assert_eq!(written_at(&stream.next().await.events[0]), small);
    let progress = stream.next().await;
    assert_eq!(progress.watch_id, -1);
    assert_eq!(revision(&progress.header), small);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_creation_or_a_cancellation_is_not_older_than_writes_whose_events_wait() {
    for request in [watch_create(watch("created")), watch_cancel(1)] {
        let store = ColdStore::start(&[ALWAYS_MISSING]).await;
        let mut stream = Watching::one(&store.client, with_previous(0)).await;
        stream.create(watch("cancelled")).await;
        assert_eq!(stream.next().await.watch_id, 1);
        store.update_while_reads_hang(1).await;
        let second = store.update(2).await;
        stream.send(request).await;
        let response = stream.next().await;
        assert!(response.created || response.canceled);
        assert_eq!(revision(&response.header), second);

        store.disk.release_reads();
        // Separate responses would need headers that are older than the last one.
        let joined = stream.next().await;
        assert_eq!(revision(&joined.header), second);
        assert_eq!(joined.events.len(), 2);
        store.assert_is_update(&joined.events[0], 1);
        store.assert_is_update(&joined.events[1], 2);
        let third = store.update(3).await;
        let response = stream.next().await;
        assert_eq!(revision(&response.header), third);
        assert_eq!(Vec::from_iter(response.events.iter().map(written_at)), [third]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_does_not_cancel_watchers_whose_waiting_events_were_dropped() {
    const DELETED: usize = 200;
    let store = ColdStore::start(&[ALWAYS_MISSING]).await;
    let client = &store.client;
    let mut stream = Watching::one(client, with_previous(0)).await;
    store.update_while_reads_hang(KEYS - 1).await;
    client.delete(delete_span(numbered("k", 0), numbered("k", DELETED))).await.unwrap();
    let revision = client.set("other", "").await;
    client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    // The creation gives up waiting for the events.
    Watching::one(client, watch("created")).await;

    store.disk.release_reads();
    let events = stream.events(1 + DELETED).await;
    store.assert_is_update(&events[0], KEYS - 1);
    for (number, event) in events[1..].iter().enumerate() {
        store.values.assert_is(event.prev_kv.as_ref().unwrap(), "k", number);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_that_makes_its_watcher_lag_delays_no_other_watcher() {
    let store = ColdStore::start(&[ALWAYS_MISSING]).await;
    let client = &store.client;
    let _lagging = Watching::one(client, with_previous(0)).await;
    let mut other = Watching::one(client, watch("small")).await;
    store.disk.hold_reads();
    client.delete(delete_span(numbered("k", 0), numbered("k", KEYS / 2))).await.unwrap();
    let small = client.set("small", "").await;
    assert_eq!(written_at(&other.events(1).await[0]), small);
    store.disk.release_reads();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_requests_that_wait_for_an_event_are_bounded() {
    const WAITING_MAX: usize = 64;
    let store = ColdStore::start(&[ALWAYS_MISSING]).await;
    let mut stream = Watching::one(&store.client, with_previous(0)).await;
    let updated = store.update_while_reads_hang(0).await;
    for _ in 0..2 * WAITING_MAX {
        stream.ask_progress().await;
    }
    let early = timeout(Duration::from_secs(1), stream.wait()).await;
    assert!(early.is_err(), "{early:?} has overtaken the event");
    store.disk.release_reads();
    store.assert_is_update(&stream.events(1).await[0], 0);
    store.update(1).await;
    for _ in 0..WAITING_MAX {
        assert_eq!(revision(&stream.next().await.header), updated);
    }
    assert_eq!(stream.next().await.events.len(), 1);
}

/// Together, the waiting events are several times as long as the queue of their stream. The reads
/// stay so slow that the client keeps up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_events_are_released_in_groups_that_fit_their_stream() {
    const UPDATES: usize = 300;
    let store = ColdStore::start(&[ALWAYS_MISSING]).await;
    let mut stream = Watching::one(&store.client, with_previous(0)).await;
    store.update_while_reads_hang(0).await;
    let mut last = 0;
    for number in 1..UPDATES {
        last = store.update(number).await;
    }
    stream.ask_progress().await;
    store.disk.delay_reads(50);
    store.disk.release_reads();
    for number in 0..UPDATES {
        let response = stream.next().await;
        assert_eq!(response.events.len(), 1);
        store.assert_is_update(&response.events[0], number);
    }
    assert_eq!(revision(&stream.next().await.header), last, "the progress response");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_that_exceed_their_bound_while_they_wait_are_read_from_the_store() {
    const UPDATES: usize = 40;
    let store = ColdStore::start(&[ALWAYS_MISSING, (Limit::MailboxBytes, 10 * VALUE_BYTES)]).await;
    let mut stream = Watching::one(&store.client, with_previous(0)).await;
    store.update_while_reads_hang(0).await;
    for number in 1..UPDATES {
        timeout(LIMIT, store.update(number)).await.expect("the write waits for a read");
    }
    let lagging = store.core.metric("etcd_debugging_mvcc_slow_watcher_total").await;
    assert_eq!(lagging, Some(1));
    store.disk.release_reads();
    for (number, event) in stream.events(UPDATES).await.iter().enumerate() {
        store.assert_is_update(event, number);
    }
}

/// As Kubernetes does: a consistent read from its cache waits for a progress response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_progress_response_follows_the_events_of_all_acknowledged_writes() {
    let mut rng = seeded();
    let store = ColdStore::start(&[]).await;
    let mut stream = Watching::one(&store.client, with_previous(0)).await;
    let mut updated = 0;
    while updated < KEYS / 2 {
        let numbers = updated..updated + rng.random_range(1..10);
        let mut acknowledged = 0;
        for number in numbers.clone() {
            acknowledged = store.update(number).await;
        }
        stream.ask_progress().await;
        for number in numbers.clone() {
            let response = stream.next().await;
            assert_eq!(response.events.len(), 1, "{:?} came too early", response.header);
            store.assert_is_update(&response.events[0], number);
        }
        let progress = stream.next().await;
        assert_eq!(progress.watch_id, -1);
        assert_eq!(revision(&progress.header), acknowledged);
        updated = numbers.end;
    }
    store.assert_worker_was_free("previous values", KEYS / 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_catch_up_reads_many_values_at_once_beside_the_worker() {
    let mut store = ColdStore::start(&[]).await;
    let first = store.client.revision().await + 1;
    for number in 0..KEYS {
        store.update(number).await;
    }
    store.restart_cold().await;
    let mut stream = Watching::one(&store.client, with_previous(first)).await;
    let mut number = 0;
    while number < KEYS {
        for event in &stream.next().await.events {
            store.assert_is_update(event, number);
            number += 1;
        }
    }
    let in_flight = store.disk.misses().iter().map(|miss| miss.in_flight).max();
    assert!(in_flight >= Some(4), "{in_flight:?}");
    store.assert_worker_was_free("a catch-up", KEYS / 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_reads_that_miss_do_not_run_on_the_worker() {
    const CALLS: usize = 100;
    let store = ColdStore::start(&[]).await;
    let client = &store.client;
    for (turn, call) in ["get", "list", "txn", "conflict", "put", "delete"].iter().enumerate() {
        // Neighbours share a page.
        for number in (2 * turn * CALLS..).step_by(2).take(CALLS) {
            let name = numbered("k", number);
            let in_txn = |response: pb::TxnResponse| match response.responses[0].response.clone() {
                Some(pb::response_op::Response::ResponseRange(range)) => range.kvs,
                other => panic!("{other:?}"),
            };
            let kvs = match *call {
                "get" => client.range(key(&name)).await.unwrap().kvs,
                "list" => client.range(span(&name, numbered("k", number + 1))).await.unwrap().kvs,
                "txn" => in_txn(client.txn(txn([key(&name).op()])).await.unwrap()),
                "conflict" => {
                    let request = txn([key(&name).op(), put("other", "").op()]);
                    in_txn(client.txn(request).await.unwrap())
                }
                "put" => {
                    let request = pb::PutRequest { prev_kv: true, ..put(&name, "") };
                    Vec::from_iter(client.put(request).await.unwrap().prev_kv)
                }
                _ => {
                    let request = pb::DeleteRangeRequest { prev_kv: true, ..delete(&name) };
                    client.delete(request).await.unwrap().prev_kvs
                }
            };
            store.values.assert_is(&kvs[0], "k", number);
        }
        store.assert_worker_was_free(call, CALLS);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_in_the_block_cache_does_not_wait_behind_gets_that_hang() {
    const GETS: usize = 50;
    let store = ColdStore::start(&[ALWAYS_MISSING]).await;
    store.settle().await;
    let cached = numbered("k", KEYS - 1);
    store.client.get(&cached).await.unwrap();
    store.disk.hold_reads();
    let gets = Vec::from_iter((0..GETS).map(|number| {
        let client = store.client.clone();
        tokio::spawn(async move { client.get(numbered("k", 2 * number)).await.unwrap() })
    }));
    eventually("a read hangs", LIMIT, async || store.disk.is_read_held().then_some(())).await;
    let found = timeout(LIMIT, store.client.get(&cached)).await.expect("it waits for the others");
    store.values.assert_is(&found.unwrap(), "k", KEYS - 1);
    store.disk.release_reads();
    for (number, get) in gets.into_iter().enumerate() {
        store.values.assert_is(&get.await.unwrap(), "k", 2 * number);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_leaders_and_the_keys_of_a_lease_do_not_wait_behind_lists_that_hang() {
    let store = ColdStore::start(&[ALWAYS_MISSING]).await;
    store.settle().await;
    let client = &store.client;
    let lease = client.granted(600).await;
    client.put(pb::PutRequest { lease, ..put("e/1", "") }).await.unwrap();
    let sorted = |name| pb::RangeRequest {
        sort_target: pb::range_request::SortTarget::Value.into(),
        limit: 1,
        ..prefix(name)
    };
    let lock = async || {
        let mut locks = LockClient::new(client.channel());
        let held = locks.lock(LockRequest { name: "n".into(), lease }).await.unwrap();
        locks.unlock(UnlockRequest { key: held.into_inner().key }).await.unwrap();
    };
    let leader = async || {
        let request = LeaderRequest { name: "e".into() };
        let response = ElectionClient::new(client.channel()).leader(request).await.unwrap();
        assert_eq!(response.into_inner().kv.unwrap().key, "e/1");
    };
    let lease_keys = async || {
        let request = pb::LeaseTimeToLiveRequest { id: lease, keys: true };
        assert_eq!(client.time_to_live(request).await.unwrap().keys, ["e/1"]);
    };
    // These calls then find their blocks in the cache.
    tokio::join!(lock(), leader(), lease_keys());
    client.range(sorted("e")).await.unwrap();

    store.disk.hold_reads();
    let mut lists = JoinSet::new();
    let are_permits_taken = async || {
        let lister = client.clone();
        let request = sorted("k");
        lists.spawn(async move { lister.range(request).await.unwrap() });
        timeout(Duration::from_secs(1), client.range(sorted("e"))).await.err()
    };
    eventually("lists wait for a permit", LIMIT, are_permits_taken).await;
    timeout(LIMIT, lock()).await.expect("the lock waits for the lists");
    timeout(LIMIT, leader()).await.expect("Leader waits for the lists");
    timeout(LIMIT, lease_keys()).await.expect("TimeToLive waits for the lists");
    store.disk.release_reads();
    assert!(lists.join_all().await.iter().all(|list| list.count == KEYS as i64));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_has_few_reads_in_flight_only_while_a_slow_log_is_in_use() {
    /// Four threads read ahead, and the list reads too.
    const SHARING_READS: usize = 5;
    let mut store = ColdStore::start(&[]).await;
    let most_in_flight = async |store: &ColdStore| {
        store.disk.take_misses();
        assert_eq!(store.client.range(prefix("k")).await.unwrap().kvs.len(), KEYS);
        store.disk.misses().iter().map(|miss| miss.in_flight).max().unwrap()
    };
    assert!(most_in_flight(&store).await > SHARING_READS);

    store.disk.delay_syncs(5);
    store.restart_cold().await;
    let client = store.core.client();
    for _ in 0..100 {
        client.set("written", "").await;
    }
    let is_listing = Arc::new(AtomicBool::new(true));
    let goes_on = Arc::clone(&is_listing);
    let writer = tokio::spawn(async move {
        while goes_on.load(Ordering::Relaxed) {
            client.set("written", "").await;
        }
    });
    let in_flight = most_in_flight(&store).await;
    is_listing.store(false, Ordering::Relaxed);
    writer.await.unwrap();
    assert!((2..=SHARING_READS).contains(&in_flight), "{in_flight}");
}
