//! What etcd gets wrong on one member. `members.rs` has the flaws that take a cluster.

use std::time::Duration;

use metastore_messages::v3electionpb::LeaderKey;
use metastore_tests::client::assert_refused;
use metastore_tests::client::requests::bytes;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use tokio::time::{sleep, timeout};
use tonic::Code::{Unavailable, Unknown};

use crate::calls::{
    EXPIRED, NOT_LEADER, Pending, campaign, candidate, grant, lock, observe, proclaim, revoke,
    told, unlock, until_key, waiter,
};

const STOPPED: &str = "etcdserver: server stopped";

#[tokio::test]
async fn a_waiter_whose_lease_ends_fails_at_once() {
    let core = Core::start().await;
    let client = &core.client();
    grant(client, &[1, 2, 3]).await;
    lock(client, "n", 1).await.unwrap();
    let locking = waiter(client, "n", 2).await;
    let running = candidate(client, "n", 3, "C").await;
    revoke(client, 2).await;
    assert_refused(locking.ended().await, Unknown, EXPIRED);
    revoke(client, 3).await;
    assert_refused(running.ended().await, Unknown, NOT_LEADER);
}

#[tokio::test]
async fn a_key_that_is_put_again_does_not_give_its_first_call_the_lock() {
    let core = Core::start().await;
    let client = &core.client();
    grant(client, &[1, 0xa, 0xb]).await;
    lock(client, "n", 1).await.unwrap();
    let first_call = waiter(client, "n", 0xa).await;
    revoke(client, 0xa).await;
    grant(client, &[0xa]).await;
    let other = waiter(client, "n", 0xb).await;
    let second_call = waiter(client, "n", 0xa).await;
    unlock(client, "n/1").await.unwrap();
    assert_refused(first_call.ended().await, Unknown, EXPIRED);
    other.ended().await.unwrap();
    second_call.assert_waits().await;
    unlock(client, "n/b").await.unwrap();
    second_call.ended().await.unwrap();
}

#[tokio::test]
async fn a_call_that_shares_the_key_of_a_cancelled_one_is_told_so() {
    let core = Core::start().await;
    let client = &core.client();
    grant(client, &[1, 2]).await;
    lock(client, "n", 1).await.unwrap();
    let cancelled = waiter(client, "n", 2).await;
    // A write, so that the test sees when the second call has entered.
    let twin = candidate(client, "n", 2, "twin").await;
    let has_entered = async || (client.value("n/2").await == "twin").then_some(());
    eventually("both calls wait", LIMIT, has_entered).await;
    drop(cancelled);
    assert_refused(twin.ended().await, Unknown, NOT_LEADER);
}

#[tokio::test]
async fn a_cancelled_call_of_the_holder_does_not_unlock() {
    let core = Core::start().await;
    let client = &core.client();
    grant(client, &[1]).await;
    let held = lock(client, "n", 1).await.unwrap();
    for micros in (0..200).map(|step| step * 25) {
        let again = timeout(Duration::from_micros(micros), lock(client, "n", 1)).await;
        assert!(again.is_err() || again.unwrap().unwrap() == held);
    }
    assert_eq!(lock(client, "n", 1).await.unwrap(), held);
}

#[tokio::test]
async fn a_waiter_that_is_cancelled_at_its_turn_does_not_block_the_next() {
    let core = Core::start().await;
    let client = &core.client();
    grant(client, &[1, 2, 3]).await;
    lock(client, "n", 1).await.unwrap();
    let cancelled = waiter(client, "n", 2).await;
    let next = waiter(client, "n", 3).await;
    drop(cancelled);
    // The cancellation goes out on this connection before the read, and so before the unlock.
    client.revision().await;
    unlock(client, "n/1").await.unwrap();
    next.ended().await.unwrap();
}

#[tokio::test]
async fn proclaim_creates_no_key() {
    let core = Core::start().await;
    let client = &core.client();
    grant(client, &[1]).await;
    let missing = LeaderKey { name: bytes("e"), key: bytes("anywhere"), rev: 0, lease: 1 };
    assert_refused(proclaim(client, &missing, "A").await, Unknown, NOT_LEADER);
    assert_eq!(client.get("anywhere").await, None);
}

#[tokio::test]
async fn a_stop_ends_waiters_and_observers_and_keeps_their_places() {
    let mut core = Core::start().await;
    let client = &core.client();
    grant(client, &[1, 2, 3]).await;
    campaign(client, "n", 1, "A").await.unwrap();
    let locking = waiter(client, "n", 2).await;
    let running = candidate(client, "n", 3, "C").await;
    let mut observer = observe(client, "n").await.unwrap();
    assert_eq!(told(&mut observer).await, "A");
    let observing = Pending::start(async move { observer.message().await });
    let places = [client.get("n/2").await, client.get("n/3").await];
    let (stopped, locked, ran, observed) =
        tokio::join!(core.stop(), locking.ended(), running.ended(), observing.ended());
    assert!(stopped.success());
    assert_refused(locked, Unavailable, STOPPED);
    assert_refused(ran, Unavailable, STOPPED);
    assert_refused(observed, Unavailable, STOPPED);
    assert!(!core.output().contains("did not finish before the shutdown"));
    core.launch_again();
    core.ready().await;
    let client = &core.client();
    assert_eq!([client.get("n/2").await, client.get("n/3").await], places);
}

#[tokio::test]
async fn a_wait_for_a_lock_is_no_slow_call() {
    let slow = Duration::from_secs(2);
    let core = Core::start_with(&[("METASTORE_WARNING_UNARY_REQUEST_DURATION", "2s")]).await;
    let client = &core.client();
    grant(client, &[1, 2, 3]).await;
    lock(client, "n", 1).await.unwrap();
    let served = waiter(client, "n", 2).await;
    let cancelled = waiter(client, "n", 3).await;
    sleep(slow + slow / 4).await;
    drop(cancelled);
    until_key(client, "n/3", false).await;
    unlock(client, "n/1").await.unwrap();
    served.ended().await.unwrap();
    client.revision().await;
    let output = core.output();
    let is_of_lock = |line: &&str| line.contains("a call was slow") && line.contains("Lock");
    assert_eq!(output.lines().find(is_of_lock), None);
}
