//! Time in which the cluster cannot renew a lease does not count against it.

use std::time::Duration;

use metastore_tests::client::requests::{Operation, delete_span, key, put, txn};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use tokio::task::JoinSet;
use tokio::time::sleep;

const TTL: i64 = 2;
const KEYS: usize = 256_000;

/// Renews a lease all the time while `meanwhile` runs, and once after that. Then the lease ends by
/// itself.
async fn outlives(client: &Client, meanwhile: impl Future<Output = ()>) {
    let id = client.granted(TTL).await;
    // A renewal may fail while a leader is elected.
    let renew = async || client.keep_alive(&[id]).await.ok().map(|responses| responses[0].ttl);
    let renewing = async {
        loop {
            assert_ne!(renew().await, Some(0), "the lease has ended");
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! { () = renewing => {}, () = meanwhile => {} }
    assert_eq!(eventually("a renewal", LIMIT, renew).await, TTL);
    let has_ended =
        async || client.leases(Default::default()).await.ok()?.leases.is_empty().then_some(());
    eventually("the lease ends without renewals", LIMIT, has_ended).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_lease_outlives_a_long_delete() {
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
    outlives(&client, async {
        // On a slow machine the call times out, and the keys are deleted all the same.
        drop(client.delete(delete_span("k", "l")).await);
        let is_applied = async || client.range(key(numbered("k", 0))).await.ok();
        assert_eq!(eventually("the delete is applied", LIMIT, is_applied).await.count, 0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_lease_outlives_a_pause_of_all_members() {
    for count in [1, 3] {
        let members = Members::start(count, &[]).await;
        outlives(&members.client(0), async {
            members.cores.iter().for_each(Core::pause);
            sleep(Duration::from_secs(1 + TTL.unsigned_abs())).await;
            members.cores.iter().for_each(Core::resume);
        })
        .await;
    }
}
