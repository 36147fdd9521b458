//! A cluster that applies a delete, or other heavy requests, for longer than an election timeout.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::errors::TIMED_OUT;
use metastore_tests::client::requests::{Operation, branches, compare, delete_span, key, put, txn};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use pb::compare::{CompareResult, TargetUnion};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::renewals::outlives;

const KEYS: usize = 256_000;

/// Three members with many keys, and the index of their leader.
async fn filled() -> (Members, usize) {
    let members = Members::start(3, &[]).await;
    let client = members.client(members.leader().await);
    let mut writers = JoinSet::new();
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

/// etcd's client reports a lease as lost if it gets no renewal for the lease's TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_are_renewed_while_transactions_compare_large_ranges() {
    const TTL: Duration = Duration::from_secs(3);
    let (members, leader) = filled().await;
    let client = members.client(leader);
    let mut heavy = JoinSet::new();
    let term = status(&client).await.raft_term;
    let lease = client.granted(3).await;
    let all = compare("k", CompareResult::Less, TargetUnion::ModRevision(i64::MAX));
    let all = pb::Compare { range_end: "l".into(), ..all };
    for _ in 0..30 {
        let request = branches([all.clone(), all.clone()], [put("x", "").op()], []);
        let client = client.clone();
        heavy.spawn(async move { client.txn(request).await.err() });
    }
    let renewing = async {
        loop {
            let renewal = timeout(TTL, client.keep_alive(&[lease])).await.expect("a renewal");
            assert_eq!(renewal.unwrap()[0].ttl, 3);
            sleep(Duration::from_millis(100)).await;
        }
    };
    let applied = async {
        let errors = heavy.join_all().await;
        assert!(errors.iter().any(Option::is_none), "no transaction has succeeded: {errors:?}");
        // Some time out, as in etcd.
        for error in errors.into_iter().flatten() {
            assert!(error.message().starts_with(TIMED_OUT), "{error:?}");
        }
        let is_applied = async || client.put(put("y", "")).await.ok();
        eventually("all transactions are applied", 3 * LIMIT, is_applied).await;
        assert_eq!(client.range(key("x")).await.unwrap().count, 1, "a comparison has succeeded");
    };
    tokio::select! { () = renewing => {}, () = applied => {} }
    assert_eq!(status(&client).await.raft_term, term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_and_a_renewed_lease_outlive_a_long_delete_with_large_writes_behind_it() {
    let (members, leader) = filled().await;
    let client = members.client(leader);
    let term = status(&client).await.raft_term;
    let before = status(&client).await.raft_index;
    let deleting = async {
        assert_eq!(client.delete(delete_span("k", "l")).await.unwrap().deleted, KEYS as i64);
    };
    let writing = async {
        // The grant of the lease comes first.
        let is_committed = async || (status(&client).await.raft_index > before + 1).then_some(());
        eventually("the delete is committed", LIMIT, is_committed).await;
        let clients: Vec<_> = (0..15).map(|number| members.client(number % 3)).collect();
        let writes =
            clients.into_iter().cycle().take(90).enumerate().map(|(number, client)| async move {
                client.put(put(numbered("large", number), vec![7; 1 << 20])).await
            });
        // A write may be refused because too many wait.
        let results = writes.collect::<JoinSet<_>>().join_all().await;
        let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        assert!(!errors.iter().any(|it| it.message().starts_with(TIMED_OUT)), "{errors:?}");
    };
    outlives(&client, async { _ = tokio::join!(deleting, writing) }).await;
    // A leader may transfer its leadership, because the large writes can make its disk seem hung.
    let has_stepped_aside = members.cores[leader].output().contains("leadership is transferred");
    let newest_term = status(&client).await.raft_term;
    assert!(newest_term == term || has_stepped_aside, "term {newest_term} after {term}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_in_a_long_delete_transfers_the_leadership() {
    let (mut members, leader) = filled().await;
    let client = members.client(leader);
    let other = members.client((leader + 1) % 3);
    // Then the followers are not behind when the delete begins.
    members.assert_same_history().await;
    let before = status(&client).await.raft_index;
    let deleting = other.clone();
    let deleting = tokio::spawn(async move { deleting.delete(delete_span("k", "l")).await });
    let is_committed = async || (status(&client).await.raft_index > before).then_some(());
    eventually("the delete is committed", LIMIT, is_committed).await;

    assert!(members.cores[leader].stop().await.success());
    let output = members.cores[leader].output();
    assert!(!output.contains("the leadership transfer failed"), "{output}");
    assert_eq!(deleting.await.unwrap().unwrap().deleted, KEYS as i64);
    assert_eq!(other.range(key(numbered("k", 0))).await.unwrap().count, 0);
}
