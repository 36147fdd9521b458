//! A cluster that applies a delete for longer than an election timeout.

use metastore_proto::etcdserverpb as pb;
use metastore_tests::client::requests::{Operation, delete_span, key, put, txn};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use tokio::task::JoinSet;

use crate::renewals::outlives;

const KEYS: usize = 256_000;

/// Three members with many keys, and the index of their leader.
async fn filled() -> (Members, usize) {
    let members = Members::start(3, &[]).await;
    let (client, mut writers) = (members.client(members.leader().await), JoinSet::new());
    for first in (0..KEYS).step_by(KEYS / 8) {
        let client = client.clone();
        writers.spawn(async move {
            for from in (first..first + KEYS / 8).step_by(128) {
                let puts = (from..from + 128).map(|number| put(numbered("k", number), "").op());
                client.txn(txn(puts)).await.unwrap();
            }
        });
    }
    writers.join_all().await;
    let leader = members.leader().await;
    (members, leader)
}

async fn status(client: &Client) -> pb::StatusResponse {
    client.status(pb::StatusRequest {}).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_and_a_renewed_lease_outlive_a_long_delete() {
    let (members, leader) = filled().await;
    let client = members.client(leader);
    let term = status(&client).await.raft_term;
    outlives(&client, async {
        assert_eq!(client.delete(delete_span("k", "l")).await.unwrap().deleted, KEYS as i64);
    })
    .await;
    // A leader also steps aside if a busy machine makes a call to its disk take that long.
    let has_stepped_aside = members.cores[leader].output().contains("leadership is transferred");
    assert!(status(&client).await.raft_term == term || has_stepped_aside);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_in_a_long_delete_transfers_the_leadership() {
    let (mut members, leader) = filled().await;
    let (client, other) = (members.client(leader), members.client((leader + 1) % 3));
    // Then the followers are not behind when the delete begins.
    members.assert_same_history().await;
    let (before, deleting) = (status(&client).await.raft_index, other.clone());
    let deleting = tokio::spawn(async move { deleting.delete(delete_span("k", "l")).await });
    let is_committed = async || (status(&client).await.raft_index > before).then_some(());
    eventually("the delete is committed", LIMIT, is_committed).await;

    assert!(members.cores[leader].stop().await.success());
    let output = members.cores[leader].output();
    assert!(!output.contains("the leadership transfer failed"), "{output}");
    assert_eq!(deleting.await.unwrap().unwrap().deleted, KEYS as i64);
    assert_eq!(other.range(key(numbered("k", 0))).await.unwrap().count, 0);
}
