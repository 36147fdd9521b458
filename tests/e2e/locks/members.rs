//! Waiters and observers on three members, while members fail.

use metastore_messages::v3electionpb::LeaderRequest;
use metastore_messages::v3electionpb::election_client::ElectionClient;
use metastore_messages::v3lockpb::LockRequest;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_tests::client::requests::bytes;
use metastore_tests::client::{CallResult, Client, assert_refused};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use tonic::Code::Unavailable;

use crate::calls::{
    Pending, campaign, candidate, grant, lock, observe, told, unlock, until_key, waiter,
};

const NO_LEADER: &str = "etcdserver: no leader";

/// A cluster in which lease 1 holds `n`, and the indexes of its leader and its followers.
async fn cluster() -> (Members, [usize; 3]) {
    let members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    grant(&members.client(leader), &[1, 2, 3]).await;
    campaign(&members.client(leader), "n", 1, "A").await.unwrap();
    (members, [leader, (leader + 1) % 3, (leader + 2) % 3])
}

async fn unlock_when_led(client: &Client, key: &str) {
    eventually("the unlock succeeds", LIMIT, async || unlock(client, key).await.ok()).await;
}

async fn lock_with_leader(client: Client, lease: i64) -> CallResult<()> {
    let request = client.led_request(LockRequest { name: bytes("n"), lease });
    LockClient::new(client.channel()).lock(request).await.map(drop)
}

#[tokio::test]
async fn waiters_observers_and_clean_ups_outlive_the_raft_leader() {
    let (mut members, [leader, one, other]) = cluster().await;
    let one = members.client(one);
    let other = members.client(other);
    let cancelled = waiter(&one, "n", 2).await;
    let waiting = candidate(&other, "n", 3, "C").await;
    let mut observer = observe(&one, "n").await.unwrap();
    assert_eq!(told(&mut observer).await, "A");
    members.cores[leader].kill();
    drop(cancelled);
    until_key(&other, "n/2", false).await;
    waiting.assert_waits().await;
    unlock_when_led(&one, "n/1").await;
    waiting.ended().await.unwrap();
    assert_eq!(told(&mut observer).await, "C");
}

#[tokio::test]
async fn a_waiter_whose_member_is_killed_takes_its_place_again_elsewhere() {
    let (mut members, [_, killed, other]) = cluster().await;
    let client = &members.client(other);
    let lost = waiter(&members.client(killed), "n", 2).await;
    let later = waiter(client, "n", 3).await;
    members.cores[killed].kill();
    lost.ended().await.unwrap_err();
    let again = waiter(client, "n", 2).await;
    unlock_when_led(client, "n/1").await;
    again.ended().await.unwrap();
    later.assert_waits().await;
}

#[tokio::test]
async fn without_a_quorum_only_calls_with_hasleader_end() {
    let (mut members, [leader, left, other]) = cluster().await;
    let client = &members.client(left);
    let patient = waiter(client, "n", 2).await;
    let impatient = Pending::start(lock_with_leader(client.clone(), 3));
    until_key(client, "n/3", true).await;
    let mut silent = observe(client, "n").await.unwrap();
    let request = client.led_request(LeaderRequest { name: bytes("n") });
    let observing = ElectionClient::new(client.channel()).observe(request).await;
    let mut ended = observing.unwrap().into_inner();
    assert_eq!([told(&mut silent).await, told(&mut ended).await], ["A", "A"]);
    for index in [leader, other] {
        members.cores[index].kill();
    }
    let late = client.clone();
    let late = Pending::start(async move { observe(&late, "n").await });
    assert_refused(impatient.ended().await, Unavailable, NO_LEADER);
    assert_refused(ended.message().await, Unavailable, NO_LEADER);
    assert_refused(lock_with_leader(client.clone(), 3).await, Unavailable, NO_LEADER);
    // etcd ends this one with OK.
    assert_eq!(late.ended().await.unwrap_err().code(), Unavailable);
    patient.assert_waits().await;
    members.cores[other].launch_again();
    unlock_when_led(client, "n/1").await;
    patient.ended().await.unwrap();
    assert_eq!(told(&mut silent).await, "");
    assert!(client.get("n/3").await.is_some(), "a client that is sent away keeps its place");
}

#[tokio::test]
async fn a_member_that_was_behind_does_not_grant_a_turn_that_is_over() {
    let (members, [leader, behind, _]) = cluster().await;
    let client = &members.client(leader);
    let waiting = waiter(&members.client(behind), "n", 2).await;
    members.cores[behind].pause();
    unlock(client, "n/1").await.unwrap();
    // Too much for one message, so that the member applies the unlock before it has the rest.
    for number in 0..20 {
        client.set(format!("filler/{number}"), vec![7; 1 << 20]).await;
    }
    unlock(client, "n/2").await.unwrap();
    lock(client, "n", 3).await.unwrap();
    members.cores[behind].resume();
    waiting.ended().await.expect_err("another holds the lock");
}
