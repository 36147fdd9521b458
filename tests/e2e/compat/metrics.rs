//! The metrics that monitoring templates for etcd read count what etcd counts.

use std::time::{SystemTime, UNIX_EPOCH};

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::etcd::TIMEOUT;
use metastore_tests::client::http;
use metastore_tests::client::requests::{
    Operation, branches, delete, delete_span, key, missing, put, txn, watch_prefix,
};
use metastore_tests::client::watching::Watching;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::store::Store;

async fn scrape<const N: usize>(store: &Store, names: [&str; N]) -> [i64; N] {
    let text = http::get(&store.address, "/metrics").await.unwrap().body;
    names.map(|name| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("{name} is missing")).parse::<f64>().unwrap() as i64
    })
}

async fn until(store: &Store, name: &str, holds: impl Fn(i64) -> bool) {
    eventually(name, TIMEOUT, async || holds(scrape(store, [name]).await[0]).then_some(())).await;
}

/// How many puts, deletes, ranges and transactions are counted for a request.
async fn counted<T>(store: &Store, request: impl Future<Output = T>) -> [i64; 4] {
    let names = ["put", "delete", "range", "txn"].map(|it| format!("etcd_mvcc_{it}_total"));
    let names = names.each_ref().map(String::as_str);
    let before = scrape(store, names).await;
    request.await;
    let after = scrape(store, names).await;
    std::array::from_fn(|index| after[index] - before[index])
}

#[tokio::test]
async fn operations_are_counted_as_etcd_counts_them() {
    let store = &Store::start().await;
    let client = &store.client;
    let replacing = |name| pb::PutRequest { prev_kv: true, ..put(name, "2") };
    let keeping = pb::PutRequest { ignore_value: true, ..put("none", "") };
    let without_lease = pb::PutRequest { lease: 77, ..replacing("a") };
    assert_eq!(counted(store, client.put(put("a", "1"))).await, [1, 0, 0, 0]);
    assert_eq!(counted(store, client.put(replacing("a"))).await, [1, 0, 1, 1]);
    assert_eq!(counted(store, client.put(keeping)).await, [0, 0, 1, 0]);
    assert_eq!(counted(store, client.put(without_lease)).await, [0, 0, 0, 0]);
    assert_eq!(counted(store, client.range(key("a"))).await, [0, 0, 1, 0]);
    assert_eq!(counted(store, client.delete(delete("none"))).await, [0, 1, 0, 0]);
    let returning = pb::DeleteRangeRequest { prev_kv: true, ..delete_span("x", "y") };
    assert_eq!(counted(store, client.delete(returning)).await, [0, 1, 1, 1]);

    let create = branches([missing("b")], [put("b", "1").op()], [key("b").op()]);
    let two_compares = [missing("none"), missing("c")];
    let nested = branches(two_compares.clone(), [txn([replacing("c").op()]).op()], []);
    for (request, expected) in [
        (create.clone(), [1, 0, 1, 0]),
        (create, [0, 0, 2, 0]),
        (txn([put("d", "1").op(), put("e", "1").op(), delete("a").op()]), [2, 1, 0, 1]),
        (txn([put("d", "2").op(), key("d").op()]), [1, 0, 1, 1]),
        (nested, [1, 0, 4, 2]),
        (branches([missing("d"), missing("e")], [], [key("d").op()]), [0, 0, 2, 1]),
        (txn([key("d").op()]), [0, 0, 1, 0]),
    ] {
        assert_eq!(counted(store, client.txn(request.clone())).await, expected, "{request:?}");
    }

    let id = client.granted(600).await;
    Values::of(1).fill(client, "leased", 0..1_100, |_| id).await;
    let revoking = client.revoke(pb::LeaseRevokeRequest { id });
    assert_eq!(counted(store, revoking).await, [0, 1_100, 0, 1]);
}

#[tokio::test]
async fn a_lease_that_expires_is_counted_and_one_that_is_revoked_is_not() {
    const EXPIRED: &str = "etcd_debugging_server_lease_expired_total";
    let store = &Store::start().await;
    let [before] = scrape(store, [EXPIRED]).await;
    let id = store.client.granted(600).await;
    store.client.revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
    assert_eq!(scrape(store, [EXPIRED]).await, [before]);
    store.client.granted(1).await;
    until(store, EXPIRED, |count| count == before + 1).await;
}

#[tokio::test]
async fn a_compaction_counts_the_versions_and_tombstones_that_it_removes() {
    const KEYS: &str = "etcd_debugging_mvcc_db_compaction_keys_total";
    let store = &Store::start().await;
    let client = &store.client;
    client.compact_to(client.set("first", "1").await).await;
    let [before] = scrape(store, [KEYS]).await;
    for name in ["a", "a", "a", "b", "c"] {
        client.set(name, "1").await;
    }
    client.delete(delete("b")).await.unwrap();
    client.delete(delete("c")).await.unwrap();
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    let revision = client.revision().await;
    client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    // Four versions, and the tombstone of b. That of c is at the compacted revision, and remains.
    until(store, KEYS, |count| count == before + 5).await;
    until(store, "etcd_debugging_mvcc_db_compaction_last", |time| time >= since).await;
    client.compact_to(client.set("last", "1").await).await;
    until(store, KEYS, |count| count == before + 6).await;
}

#[tokio::test]
async fn events_are_pending_until_the_client_reads_them_or_leaves() {
    const PENDING: &str = "etcd_debugging_mvcc_pending_events_total";
    const KEYS: usize = 100;
    let store = &Store::start().await;
    let mut reading = Watching::one(&store.client, watch_prefix("k/")).await;
    let leaving = Watching::one(&store.client, watch_prefix("k/")).await;
    Values::of(100_000).fill(&store.client, "k", 0..KEYS, |_| 0).await;
    until(store, PENDING, |count| count > 0).await;
    drop(leaving);
    reading.events(KEYS).await;
    until(store, PENDING, |count| count == 0).await;
}

#[tokio::test]
async fn the_disk_metrics_count_the_log_and_snapshots() {
    const SNAPSHOTS: &str = "etcd_disk_backend_snapshot_duration_seconds_count";
    const LOG: &str = "etcd_disk_wal_write_bytes_total";
    let store = &Store::start().await;
    let [snapshots, bytes, expires] =
        scrape(store, [SNAPSHOTS, LOG, "etcd_debugging_store_expires_total"]).await;
    assert_eq!(expires, 0);
    store.client.set("a", Values::of(100_000).get(0)).await;
    until(store, LOG, |now| (100_000..110_000).contains(&(now - bytes))).await;
    store.client.snapshot().await.unwrap();
    until(store, SNAPSHOTS, |count| count == snapshots + 1).await;
}

/// The quota alert of etcd's mixin divides by this gauge.
#[tokio::test]
async fn a_negative_quota_is_reported_as_it_is() {
    let store = &Store::start_with(&[("METASTORE_QUOTA_BACKEND_BYTES", "-1")]).await;
    if store.is_ours("a negative quota") {
        assert_eq!(scrape(store, ["etcd_server_quota_backend_bytes"]).await, [-1]);
    }
}
