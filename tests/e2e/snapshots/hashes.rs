//! HashKV equals that of a real etcd, also if a store has no live key and is compacted at a delete.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{Operation, delete, delete_everything, put, txn};
use metastore_tests::etcd::site::{MOVE, Site};
use metastore_tests::member::Core;
use metastore_tests::seed::seeded;
use rand::RngExt;

/// The hashes of the newest revision and of each one after the compacted revision. At the compacted
/// revision itself, etcd returns a hash that it has cached before the compaction.
async fn hashes(client: &Client) -> Vec<u32> {
    let hash = async |revision| client.hash_kv(pb::HashKvRequest { revision }).await.unwrap();
    let newest = hash(0).await;
    let mut hashes = vec![newest.hash];
    for revision in newest.compact_revision.max(0) + 1..newest.hash_revision {
        hashes.push(hash(revision).await.hash);
    }
    hashes
}

/// Waits until the rows are removed, because etcd hashes them until then if no key is live.
async fn compact(client: &Client, revision: i64) {
    client.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
}

#[tokio::test]
async fn a_store_that_is_compacted_at_a_delete_has_etcds_hash_also_after_a_migration() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let core = Core::start().await;
    for client in [etcd.client(), core.client()] {
        client.set("a", "1").await;
        client.delete(delete("a")).await.unwrap();
        client.set("b", "2").await;
        compact(&client, 3).await;
        client.delete(delete("b")).await.unwrap();
    }
    let expected = hashes(&etcd.client()).await;
    assert_eq!(hashes(&core.client()).await, expected);
    let migrated = site.serve(&site.save(&etcd).await, MOVE).await;
    assert_eq!(hashes(&migrated.client()).await, expected);
}

/// With three keys, the store is often empty, and often compacted at a delete.
#[tokio::test]
async fn random_histories_with_compactions_have_etcds_hashes() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let core = Core::start().await;
    let mut random = seeded();
    let mut compacted = 0;
    for step in 0..300 {
        let key = ["a", "b", "c"][random.random_range(0..3)];
        let value = "v".repeat([0, 3, 5000][random.random_range(0..3)]);
        let write = match random.random_range(0..8) {
            0..3 => txn([put(key, value).op()]),
            3..5 => txn([delete(key).op()]),
            5..7 => txn([delete_everything().op()]),
            _ => txn([delete("a").op(), put("b", value).op(), delete("c").op()]),
        };
        let clients = [etcd.client(), core.client()];
        for client in &clients {
            client.txn(write.clone()).await.unwrap();
        }
        let newest = core.client().revision().await;
        if newest > compacted && random.random_bool(0.3) {
            compacted = random.random_range(compacted + 1..=newest);
            for client in &clients {
                compact(client, compacted).await;
            }
        }
        let expected = hashes(&etcd.client()).await;
        assert_eq!(hashes(&core.client()).await, expected, "step {step}, compacted {compacted}");
    }
}
