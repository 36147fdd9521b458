//! The number of RocksDB's table files, and the space of compacted history.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::bucket::LIMIT;
use metastore_tests::client::numbered;
use metastore_tests::client::requests::{key, put};
use metastore_tests::data::{Values, tables};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::logged;

use crate::state::checkpoint;

const FLUSHES: usize = 100;

/// Writes a new key twice between two flushes, with a new lease. So no files overlap in any column
/// that has a row for each key, version or lease.
async fn assert_few_tables(value_bytes: usize, number_of: fn(usize) -> usize) {
    let mut core = Core::start().await;
    let client = core.client();
    let values = Values::of(value_bytes);
    let mut versions = Vec::new();
    for number in (0..FLUSHES).map(number_of) {
        let lease = client.granted(3600).await;
        versions.push((number, client.set(numbered("k", number), values.get(number)).await));
        client.put(pb::PutRequest { lease, ..put(numbered("k", number), "") }).await.unwrap();
        checkpoint(&core).await;
    }
    let are_few = async || (tables(&core).len() < FLUSHES).then_some(());
    eventually("there are fewer tables than flushes", LIMIT, are_few).await;

    core.kill();
    core.restart().await;
    let client = core.client();
    for (number, revision) in versions {
        let request = pb::RangeRequest { revision, ..key(numbered("k", number)) };
        values.assert_is(&client.range(request).await.unwrap().kvs[0], "k", number);
    }
}

#[tokio::test]
async fn ascending_keys_leave_few_tables() {
    assert_few_tables(100, |round| round).await;
}

#[tokio::test]
async fn descending_keys_with_large_values_leave_few_tables() {
    assert_few_tables(200_000, |round| FLUSHES - round).await;
}

#[tokio::test]
async fn history_is_reclaimed_although_no_process_compacts_much() {
    let mut core = Core::start().await;
    for _ in 0..2 {
        core.stop().await;
        core.restart().await;
        let client = core.client();
        for _ in 0..10 {
            client.set("key", vec![0; 1 << 20]).await;
        }
        let revision = client.revision().await;
        client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    }
    logged(&core, "the space of compacted history is reclaimed").await;
}
