//! The service Election, as etcd has it.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::v3electionpb::election_client::ElectionClient;
use metastore_messages::v3electionpb::{LeaderKey, ProclaimRequest, ResignRequest};
use metastore_tests::client::requests::{Operation, bytes, put, txn};
use metastore_tests::client::{Client, assert_refused, revision};
use metastore_tests::store::Store;
use tonic::Code::Unknown;

use crate::calls::{
    NOT_LEADER, Pending, campaign, candidate, grant, leader, observe, proclaim, resign, revoke,
    told, until_key,
};

async fn elected(client: &Client, lease: i64, value: &str) -> LeaderKey {
    campaign(client, "e", lease, value).await.unwrap().leader.unwrap()
}

#[tokio::test]
async fn a_campaign_names_its_key_and_the_revision_of_its_entry() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[86, 87]).await;
    let won = campaign(client, "e", 86, "A").await.unwrap();
    let rev = revision(&won.header);
    let first = LeaderKey { name: bytes("e"), key: bytes("e/56"), rev, lease: 86 };
    assert_eq!(won.leader.as_ref(), Some(&first));
    let next = candidate(client, "e", 87, "B").await;
    next.assert_waits().await;
    assert_eq!(resign(client, &first).await.unwrap(), rev + 2);
    let won = next.ended().await.unwrap();
    assert_eq!((revision(&won.header), won.leader.unwrap().rev), (rev + 1, rev + 1));
}

#[tokio::test]
async fn a_second_campaign_writes_only_a_value_that_differs() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1]).await;
    let first = elected(client, 1, "A").await;
    let long = "B".repeat(10_000);
    for (value, version) in [("A", 1), (&long, 2), (&long, 2)] {
        assert_eq!(elected(client, 1, value).await, first);
        let kv = leader(client, "e").await.unwrap().kv.unwrap();
        assert_eq!((kv.value, kv.version), (bytes(value), version));
    }
}

#[tokio::test]
async fn a_candidate_that_is_cancelled_loses_its_key() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[2]).await;
    let first = elected(client, 0, "A").await;
    assert_eq!(first.key, format!("e/{:x}", first.lease), "lease 0 gets a new lease");
    let waiting = candidate(client, "e", 2, "B").await;
    waiting.assert_waits().await;
    drop(waiting);
    until_key(client, "e/2", false).await;
}

#[tokio::test]
async fn the_leader_is_the_oldest_key_and_of_one_revision_the_smallest() {
    let Store { client, .. } = &Store::start().await;
    assert_refused(leader(client, "e").await, Unknown, "election: no leader");
    client.txn(txn([put("e/c", "C").op(), put("e/b", "B").op()])).await.unwrap();
    let newest = client.set("e/a", "A").await;
    let found = leader(client, "e").await.unwrap();
    assert_eq!((revision(&found.header), found.kv), (newest, client.get("e/b").await));
}

#[tokio::test]
async fn proclaim_needs_the_create_revision_and_nothing_else() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2, 3]).await;
    let first = elected(client, 1, "A").await;
    let unnamed = LeaderKey { name: bytes("other"), ..first.clone() };
    for step in 1..=2 {
        assert_eq!(proclaim(client, &unnamed, "A").await.unwrap(), first.rev + step);
    }
    let wrong = LeaderKey { rev: first.rev + 1, ..first.clone() };
    assert_refused(proclaim(client, &wrong, "X").await, Unknown, NOT_LEADER);
    let _waiting = candidate(client, "e", 2, "B").await;
    let rev = client.get("e/2").await.unwrap().create_revision;
    let second = LeaderKey { key: bytes("e/2"), rev, lease: 2, ..first.clone() };
    proclaim(client, &second, "B2").await.expect("a candidate that waits may proclaim");
    revoke(client, 1).await;
    assert_refused(proclaim(client, &first, "X").await, Unknown, NOT_LEADER);
    assert_eq!(leader(client, "e").await.unwrap().kv.unwrap().value, "B2");
}

#[tokio::test]
async fn proclaim_puts_the_key_with_the_lease_that_it_names() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2]).await;
    let first = elected(client, 1, "A").await;
    let with = |lease| LeaderKey { lease, ..first.clone() };
    proclaim(client, &with(2), "A").await.unwrap();
    assert_eq!(client.get("e/1").await.unwrap().lease, 2);
    let refused = proclaim(client, &with(9), "A").await;
    assert_refused(refused, Unknown, "etcdserver: requested lease not found");
    proclaim(client, &with(0), "A").await.unwrap();
    let id = client.get("e/1").await.unwrap().lease;
    let lease = client.time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await;
    assert_eq!(lease.unwrap().granted_ttl, 60);
}

#[tokio::test]
async fn resign_succeeds_whether_or_not_it_deletes() {
    let Store { client, .. } = &Store::start().await;
    let first = elected(client, 0, "A").await;
    let wrong = LeaderKey { rev: first.rev + 1, ..first.clone() };
    assert_eq!(resign(client, &wrong).await.unwrap(), first.rev);
    for _ in 0..2 {
        assert_eq!(resign(client, &first).await.unwrap(), first.rev + 1);
    }
    assert_refused(proclaim(client, &first, "X").await, Unknown, NOT_LEADER);
}

#[tokio::test]
async fn a_request_without_a_leader_key_is_refused() {
    let Store { client, .. } = &Store::start().await;
    let empty = LeaderKey::default();
    let text = "etcdserver: key is not provided";
    assert_refused(proclaim(client, &empty, "A").await, Unknown, text);
    assert_refused(resign(client, &empty).await, Unknown, text);
    let mut service = ElectionClient::new(client.channel());
    let text = "\"leader\" field must be provided";
    assert_refused(service.proclaim(ProclaimRequest::default()).await, Unknown, text);
    assert_refused(service.resign(ResignRequest::default()).await, Unknown, text);
}

#[tokio::test]
async fn an_observer_gets_each_value_of_the_leader_and_then_its_successor() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2, 3]).await;
    let own = client.clone();
    let observing = Pending::start(async move { observe(&own, "e").await });
    observing.assert_waits().await;
    let first = elected(client, 1, "A").await;
    let mut observer = observing.ended().await.unwrap();
    assert_eq!(told(&mut observer).await, "A");
    let second = candidate(client, "e", 2, "B").await;
    for value in ["A", "A2", &"long".repeat(10_000)] {
        proclaim(client, &first, value).await.unwrap();
        assert_eq!(told(&mut observer).await, value);
    }
    resign(client, &first).await.unwrap();
    assert_eq!(told(&mut observer).await, "B");
    resign(client, &second.ended().await.unwrap().leader.unwrap()).await.unwrap();
    elected(client, 3, "C").await;
    assert_eq!(told(&mut observer).await, "C", "the end of the last leader is not told");
}

#[tokio::test]
async fn an_observer_gets_a_leader_whose_revision_is_compacted() {
    let Store { client, .. } = &Store::start().await;
    elected(client, 0, "A").await;
    let newest = client.set("other", "1").await;
    client.compact_to(newest).await;
    let first = observe(client, "e").await.unwrap().message().await.unwrap().unwrap();
    assert_eq!((revision(&first.header), first.kv.unwrap().value), (newest, bytes("A")));
}
