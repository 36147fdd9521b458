//! A full quota lets existing keys grow a little, and quotas may be nested.

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{Operation, delete, put, txn};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::Members;
use metastore_tests::data::Values;
use metastore_tests::member::Core;

use crate::harness::NAMED;
use crate::quotas::{QUOTAS, assert_full, listed, metric, used};

const LIMIT: u64 = 1_000_000;
const ALLOWANCE: u64 = LIMIT / 10;
const VALUE_BYTES: usize = 1000;

/// Enlarges a key in steps, until the quota refuses that.
async fn enlarge(client: &Client, key: &[u8], step: usize) {
    for bytes in (VALUE_BYTES + step..).step_by(step) {
        let result = client.put(put(key, vec![1; bytes])).await;
        if result.is_err() {
            return assert_full(result);
        }
    }
}

#[tokio::test]
async fn far_above_its_limit_a_prefix_takes_small_changes_and_no_new_key() {
    let mut core = Core::start().await;
    Values::of(VALUE_BYTES).fill(&core.client(), "/t", 0..3000, |_| 0).await;
    core.stop().await;
    core.set(NAMED.0, NAMED.1);
    core.set(QUOTAS, &format!("/t/={LIMIT}B"));
    core.restart().await;
    let [_, before] = used(&core, "/t/", false).await;
    let client = core.client();
    let [lease, pod, abused] = [0, 1, 2].map(|number| numbered("/t", number));

    client.txn(txn([put(&pod, [1; VALUE_BYTES + 1500]).op()])).await.unwrap();
    assert_full(client.put(put("/t/new", "")).await);
    assert_full(client.put(put(&pod, [1; 20_000])).await);
    let renamed = [delete(&lease).op(), put("/t/renamed", [1; VALUE_BYTES + 100]).op()];
    assert_full(client.txn(txn(renamed)).await);

    enlarge(&client, &abused, 500).await;
    let [_, after] = listed(&client, "/t/").await;
    assert!((ALLOWANCE / 3..=ALLOWANCE / 2).contains(&(after - before)), "{before} to {after}");
    client.set(&lease, [1; VALUE_BYTES + 1]).await;

    // The id of a lease takes space too.
    for (number, step) in [(3, 50), (4, 3)] {
        enlarge(&client, &numbered("/t", number), step).await;
    }
    let attach =
        pb::PutRequest { lease: client.granted(60).await, ignore_value: true, ..put(&pod, "") };
    assert_full(client.put(attach).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_at_all_members_stay_within_the_allowance() {
    let members = Members::start(3, &[NAMED, (QUOTAS, &format!("/t/={LIMIT}B"))]).await;
    for core in &members.cores {
        used(core, "/t/", false).await;
    }
    let clients = [0, 1, 2].map(|member| members.client(member));
    Values::of(VALUE_BYTES).fill(&clients[0], "/t", 0..900, |_| 0).await;
    // Writes that members admit below the limit may overshoot it, which raises the ceiling. So
    // every member must see a full prefix before the writers begin.
    let [_, bytes] = listed(&clients[0], "/t/").await;
    let missing = usize::try_from(LIMIT - bytes).unwrap();
    clients[0].set(numbered("/t", 899), vec![1; VALUE_BYTES + missing]).await;
    for client in &clients {
        assert!(listed(client, "/t/").await[1] >= LIMIT);
    }
    let keys: Vec<_> = (0..60).map(|number| numbered("/t", number)).collect();
    for step in [2000, 100] {
        let writers = keys.iter().zip(clients.iter().cycle());
        join_all(writers.map(|(key, client)| enlarge(client, key, step))).await;
        let [_, bytes] = listed(&clients[0], "/t/").await;
        assert!((LIMIT + ALLOWANCE / 2..=LIMIT + ALLOWANCE).contains(&bytes), "{bytes} bytes");
    }
    for (number, client) in (100..).zip(&clients) {
        assert_full(client.put(put("/t/new", "")).await);
        client.set(numbered("/t", number), [1; VALUE_BYTES + 1]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_flood_through_all_members_each_still_takes_a_small_change() {
    let members = Members::start(3, &[NAMED, (QUOTAS, &format!("/t/={LIMIT}B"))]).await;
    for core in &members.cores {
        used(core, "/t/", false).await;
    }
    let clients = [0, 1, 2].map(|member| members.client(member));
    clients[0].set("/t/lease", [1; 400]).await;
    let value = vec![1; 100_000];
    let flood = (0..60).map(|number| clients[number % 3].put(put(numbered("/t", number), &value)));
    assert!(join_all(flood).await.iter().any(Result::is_err));
    for client in &clients {
        // A linearizable read, so that the member knows of the whole overshoot.
        client.get("/t/lease").await;
        client.set("/t/lease", [1; 1400]).await;
        client.set("/t/lease", [1; 400]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_that_takes_back_what_it_has_moved_stays_within_the_allowance() {
    const MOVED: usize = 20_000;
    let core = Core::start_with(&[NAMED, (QUOTAS, &format!("/t/={LIMIT}B"))]).await;
    used(&core, "/t/", false).await;
    let client = core.client();
    Values::of(VALUE_BYTES).fill(&client, "/t", 0..900, |_| 0).await;
    client.set("/t/source", [1; MOVED]).await;
    for number in 0..100 {
        let moves = txn([put("/t/source", "").op(), put(numbered("/t", number), [1; MOVED]).op()]);
        let (moved, taken) =
            tokio::join!(client.txn(moves), client.put(put("/t/source", [1; MOVED])));
        if moved.is_err() || taken.is_err() {
            break;
        }
    }
    let [_, bytes] = listed(&client, "/t/").await;
    assert!(bytes <= LIMIT + ALLOWANCE, "{bytes} bytes");
}

#[tokio::test]
async fn below_its_limit_a_key_may_grow_beyond_it_by_a_sixteenth_of_the_allowance() {
    let core = Core::start_with(&[NAMED, (QUOTAS, "/t/=1000B")]).await;
    used(&core, "/t/", false).await;
    let client = core.client();
    client.set("/t/a", "").await;
    assert_full(client.put(put("/t/a", [1; 5200])).await);
    client.set("/t/a", [1; 5000]).await;
}

#[tokio::test]
async fn a_key_counts_toward_each_quota_whose_prefix_it_has() {
    let core = Core::start_with(&[NAMED, (QUOTAS, "/t/events/=2keys,/t/=4keys")]).await;
    used(&core, "/t/", false).await;
    used(&core, "/t/events/", false).await;
    let client = core.client();
    for key in ["/t/events/a", "/t/events/b", "/t/leases/a"] {
        client.set(key, "v").await;
    }
    assert_full(client.put(put("/t/events/c", "v")).await);
    client.set("/t/leases/b", "v").await;
    client.txn(txn([delete("/t/events/a").op(), put("/t/leases/c", "v").op()])).await.unwrap();
    assert_full(client.put(put("/t/events/c", "v")).await);
    for prefix in ["/t/", "/t/events/"] {
        assert_eq!(used(&core, prefix, false).await, listed(&client, prefix).await);
        assert_eq!(metric(&core, "refused_total", prefix, false).await, Some(1));
    }
}
