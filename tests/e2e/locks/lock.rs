//! Lock and Unlock, as etcd has them.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::v3lockpb::LockRequest;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_tests::client::requests::{bytes, delete, delete_span};
use metastore_tests::client::{Client, assert_refused, http, revision};
use metastore_tests::store::Store;
use pb::alarm_request::AlarmAction;
use tonic::Code;

use crate::calls::{Pending, grant, lock, revoke, unlock, until_key, waiter};

#[tokio::test]
async fn the_key_is_the_name_and_the_lease_in_hex() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[17, -31, i64::MIN]).await;
    for (name, lease, key) in [
        ("n", 17, "n/11"),
        ("neg", -31, "neg/-1f"),
        ("min", i64::MIN, "min/-8000000000000000"),
        ("", 17, "/11"),
        ("a/", 17, "a//11"),
    ] {
        let held = lock(client, name, lease).await.unwrap();
        let kv = client.get(key).await.unwrap();
        assert_eq!((held.key, kv.lease, kv.value), (bytes(key), lease, bytes("")));
        assert_eq!(revision(&held.header), kv.create_revision);
    }
}

#[tokio::test]
async fn waiters_are_served_in_the_order_of_their_arrival() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2, 3]).await;
    lock(client, "n", 2).await.unwrap();
    let second = waiter(client, "n", 3).await;
    let third = waiter(client, "n", 1).await;
    second.assert_waits().await;
    let unlocked_at = unlock(client, "n/2").await.unwrap();
    let held = second.ended().await.unwrap();
    assert_eq!((revision(&held.header), held.key), (unlocked_at, bytes("n/3")));
    third.assert_waits().await;
    unlock(client, "n/3").await.unwrap();
    assert_eq!(third.ended().await.unwrap().key, "n/1");
}

#[tokio::test]
async fn every_key_below_the_name_is_in_the_queue() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2]).await;
    lock(client, "p/q", 1).await.unwrap();
    client.set("p/data", "plain").await;
    client.set("p0", "beside").await;
    let blocked = waiter(client, "p", 2).await;
    for key in ["p/q/1", "p/data"] {
        blocked.assert_waits().await;
        unlock(client, key).await.unwrap();
    }
    blocked.ended().await.unwrap();
    lock(client, "p/q", 1).await.expect("a held p does not block p/q");
}

#[tokio::test]
async fn lease_zero_gets_a_lease_of_a_minute_that_outlives_the_lock() {
    let Store { client, .. } = &Store::start().await;
    let held = lock(client, "n", 0).await.unwrap();
    let id = client.get(&held.key).await.unwrap().lease;
    assert_eq!(held.key, format!("n/{id:x}"));
    unlock(client, held.key).await.unwrap();
    let lease = client.time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await;
    assert_eq!(lease.unwrap().granted_ttl, 60);
}

#[tokio::test]
async fn calls_with_one_lease_share_its_key() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2]).await;
    let held = lock(client, "n", 1).await.unwrap();
    assert_eq!(lock(client, "n", 1).await.unwrap(), held, "at once, and with no write");
    let twins = [waiter(client, "n", 2).await, waiter(client, "n", 2).await];
    twins[1].assert_waits().await;
    unlock(client, held.key).await.unwrap();
    for twin in twins {
        assert_eq!(twin.ended().await.unwrap().key, "n/2");
    }
}

#[tokio::test]
async fn unlock_deletes_any_key_and_a_missing_one_is_no_error() {
    let Store { client, .. } = &Store::start().await;
    let written_at = client.set("plain", "1").await;
    for _ in 0..2 {
        assert_eq!(unlock(client, "plain").await.unwrap(), written_at + 1);
    }
    assert_eq!(client.get("plain").await, None);
}

#[tokio::test]
async fn errors_of_the_store_keep_their_text_and_lose_their_code() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1]).await;
    let unknown = Code::Unknown;
    assert_refused(lock(client, "n", 9).await, unknown, "etcdserver: requested lease not found");
    assert_refused(unlock(client, "").await, unknown, "etcdserver: key is not provided");
    let long = "n".repeat(1_600_000);
    assert_refused(lock(client, &long, 1).await, unknown, "etcdserver: request is too large");
    assert_refused(unlock(client, &long).await, unknown, "etcdserver: request is too large");
    client.alarms(AlarmAction::Activate, pb::AlarmType::Nospace).await;
    assert_refused(
        lock(client, "n", 1).await,
        unknown,
        "etcdserver: mvcc: database space exceeded",
    );
}

#[tokio::test]
async fn a_waiter_that_is_cancelled_loses_its_key() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2, 3]).await;
    lock(client, "n", 1).await.unwrap();
    let cancelled = waiter(client, "n", 2).await;
    let next = waiter(client, "n", 3).await;
    drop(cancelled);
    until_key(client, "n/2", false).await;
    next.assert_waits().await;
    unlock(client, "n/1").await.unwrap();
    next.ended().await.unwrap();
}

#[tokio::test]
async fn a_waiter_whose_deadline_passes_loses_its_key() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2]).await;
    let held_at = revision(&lock(client, "n", 1).await.unwrap().header);
    let mut request = tonic::Request::new(LockRequest { name: bytes("n"), lease: 2 });
    request.set_timeout(Duration::from_secs(2));
    let error = LockClient::new(client.channel()).lock(request).await.unwrap_err();
    // The client's own timer may be the first.
    assert!(matches!(error.code(), Code::DeadlineExceeded | Code::Cancelled), "{error:?}");
    until_key(client, "n/2", false).await;
    assert_eq!(client.revision().await, held_at + 2, "the key was put and deleted");
}

#[tokio::test]
async fn a_waiter_whose_connection_closes_loses_its_key() {
    let Store { client, address, .. } = &Store::start().await;
    grant(client, &[1, 2]).await;
    lock(client, "n", 1).await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relayed = Client::new(&format!("http://{}", listener.local_addr().unwrap()));
    let mut server = tokio::net::TcpStream::connect(address).await.unwrap();
    let relay = Pending::start(async move {
        let mut socket = listener.accept().await?.0;
        Ok(tokio::io::copy_bidirectional(&mut socket, &mut server).await?)
    });
    let _waiting = waiter(&relayed, "n", 2).await;
    drop(relay);
    until_key(client, "n/2", false).await;
}

#[tokio::test]
async fn a_waiter_of_the_json_gateway_is_served_or_loses_its_key_with_its_connection() {
    let Store { client, address, .. } = &Store::start().await;
    grant(client, &[1, 2, 3]).await;
    lock(client, "n", 1).await.unwrap();
    let json_waiter = async |lease: i64| {
        let address = address.clone();
        let body = format!(r#"{{"name":"bg==","lease":{lease}}}"#);
        let call =
            async move { Ok(http::request(&address, "POST", "/v3/lock/lock", &body).await?) };
        let call = Pending::start(call);
        until_key(client, &format!("n/{lease}"), true).await;
        call
    };
    let closed = json_waiter(2).await;
    let next = json_waiter(3).await;
    drop(closed);
    until_key(client, "n/2", false).await;
    unlock(client, "n/1").await.unwrap();
    let response = next.ended().await.unwrap();
    assert!(response.body.contains(r#""key":"bi8z""#), "{}", response.body);
}

#[tokio::test]
async fn the_next_waiter_succeeds_however_the_holders_key_goes() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2, 3]).await;
    client.grant(pb::LeaseGrantRequest { ttl: 5, id: 4 }).await.unwrap();
    lock(client, "expires", 4).await.unwrap();
    let after_expiry = waiter(client, "expires", 1).await;
    lock(client, "n", 1).await.unwrap();
    let next = waiter(client, "n", 2).await;
    client.delete(delete("n/1")).await.unwrap();
    next.ended().await.unwrap();
    let next = waiter(client, "n", 3).await;
    revoke(client, 2).await;
    next.ended().await.unwrap();
    let next = waiter(client, "n", 1).await;
    client.delete(delete_span("n/2", "n/4")).await.unwrap();
    next.ended().await.unwrap();
    after_expiry.ended().await.unwrap();
}

#[tokio::test]
async fn a_compaction_does_not_disturb_a_waiter() {
    let Store { client, .. } = &Store::start().await;
    grant(client, &[1, 2]).await;
    lock(client, "n", 1).await.unwrap();
    let waiting = waiter(client, "n", 2).await;
    waiting.assert_waits().await;
    client.compact_to(client.set("other", "1").await).await;
    waiting.assert_waits().await;
    unlock(client, "n/1").await.unwrap();
    waiting.ended().await.unwrap();
}
