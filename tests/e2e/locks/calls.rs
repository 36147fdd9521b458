//! Short forms of the calls of both services.

use std::time::Duration;

use bytes::Bytes;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::v3electionpb::election_client::ElectionClient;
use metastore_messages::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_messages::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use metastore_tests::client::requests::{bytes, key};
use metastore_tests::client::{CallResult, Client, revision};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::{eventually, throughout};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Streaming;

pub(crate) const EXPIRED: &str = "mutex: session is expired";
pub(crate) const NOT_LEADER: &str = "election: not leader";
/// Seconds of a lease that outlasts its test.
pub(crate) const LONG: i64 = 600;

pub(crate) fn key_of(name: &str, lease: i64) -> String {
    format!("{name}/{lease:x}")
}

/// Grants leases with these ids.
pub(crate) async fn grant(client: &Client, ids: &[i64]) {
    for &id in ids {
        client.grant(pb::LeaseGrantRequest { ttl: LONG, id }).await.unwrap();
    }
}

pub(crate) async fn revoke(client: &Client, id: i64) {
    client.revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
}

pub(crate) async fn lock(client: &Client, name: &str, lease: i64) -> CallResult<LockResponse> {
    let request = LockRequest { name: bytes(name), lease };
    Ok(LockClient::new(client.channel()).lock(request).await?.into_inner())
}

/// Returns the revision.
pub(crate) async fn unlock(client: &Client, key: impl AsRef<[u8]>) -> CallResult<i64> {
    let request = UnlockRequest { key: bytes(key) };
    Ok(revision(&LockClient::new(client.channel()).unlock(request).await?.into_inner().header))
}

pub(crate) async fn campaign(
    client: &Client,
    name: &str,
    lease: i64,
    value: &str,
) -> CallResult<CampaignResponse> {
    let request = CampaignRequest { name: bytes(name), lease, value: bytes(value) };
    Ok(ElectionClient::new(client.channel()).campaign(request).await?.into_inner())
}

/// Returns the revision.
pub(crate) async fn proclaim(client: &Client, leader: &LeaderKey, value: &str) -> CallResult<i64> {
    let request = ProclaimRequest { leader: Some(leader.clone()), value: bytes(value) };
    let response = ElectionClient::new(client.channel()).proclaim(request).await?;
    Ok(revision(&response.into_inner().header))
}

/// Returns the revision.
pub(crate) async fn resign(client: &Client, leader: &LeaderKey) -> CallResult<i64> {
    let request = ResignRequest { leader: Some(leader.clone()) };
    let response = ElectionClient::new(client.channel()).resign(request).await?;
    Ok(revision(&response.into_inner().header))
}

pub(crate) async fn leader(client: &Client, name: &str) -> CallResult<LeaderResponse> {
    let request = LeaderRequest { name: bytes(name) };
    Ok(ElectionClient::new(client.channel()).leader(request).await?.into_inner())
}

/// Returns when the head of the response has come.
pub(crate) async fn observe(client: &Client, name: &str) -> CallResult<Streaming<LeaderResponse>> {
    let request = LeaderRequest { name: bytes(name) };
    Ok(ElectionClient::new(client.channel()).observe(request).await?.into_inner())
}

/// The value in an observer's next message.
pub(crate) async fn told(observer: &mut Streaming<LeaderResponse>) -> Bytes {
    let message = timeout(LIMIT, observer.message()).await.expect("a message in time");
    message.unwrap().expect("the stream goes on").kv.unwrap().value
}

/// A call that runs beside the test. Dropping it cancels the call.
pub(crate) struct Pending<T>(JoinHandle<CallResult<T>>);

impl<T: Send + 'static> Pending<T> {
    pub(crate) fn start(call: impl Future<Output = CallResult<T>> + Send + 'static) -> Self {
        Self(tokio::spawn(call))
    }

    pub(crate) async fn ended(mut self) -> CallResult<T> {
        timeout(LIMIT, &mut self.0).await.expect("the call ends").unwrap()
    }

    pub(crate) async fn assert_waits(&self) {
        let span = Duration::from_millis(200);
        throughout("the call waits", span, async || !self.0.is_finished()).await;
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Calls Lock, and returns when the key exists.
pub(crate) async fn waiter(client: &Client, name: &str, lease: i64) -> Pending<LockResponse> {
    let own = client.clone();
    let own_name = name.to_owned();
    let call = Pending::start(async move { lock(&own, &own_name, lease).await });
    until_key(client, &key_of(name, lease), true).await;
    call
}

/// Calls Campaign, and returns when the key exists.
pub(crate) async fn candidate(
    client: &Client,
    name: &'static str,
    lease: i64,
    value: &'static str,
) -> Pending<CampaignResponse> {
    let own = client.clone();
    let call = Pending::start(async move { campaign(&own, name, lease, value).await });
    until_key(client, &key_of(name, lease), true).await;
    call
}

pub(crate) async fn until_key(client: &Client, name: &str, exists: bool) {
    eventually(&format!("{name} exists: {exists}"), LIMIT, async || {
        let found = client.range(key(name)).await.ok()?;
        (found.kvs.is_empty() != exists).then_some(())
    })
    .await;
}
