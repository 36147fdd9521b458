//! Waiters and observers have their own rights, and lose them as watches do.

use metastore_messages::authpb::permission::Type::Readwrite;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::v3electionpb::{LeaderRequest, LeaderResponse};
use metastore_messages::v3lockpb::{LockRequest, UnlockRequest};
use metastore_tests::client::CallResult;
use metastore_tests::client::requests::{bytes, key};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use prost::Message;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Code;

use crate::harness::caller::Caller;
use crate::harness::refusals::{DENIED, refused};
use crate::harness::server::{Server, Settings};
use crate::harness::users::{on_prefix, revocation};

async fn until_key(root: &Caller, name: &str, count: i64) {
    eventually(&format!("{count} of {name}"), LIMIT, async || {
        let found: pb::RangeResponse = root.call("Range", key(name)).await.unwrap();
        (found.count == count).then_some(())
    })
    .await;
}

/// Calls Lock with a new lease, and returns when its key exists.
async fn lock(user: &Caller, name: &str, lease: i64) -> JoinHandle<CallResult<()>> {
    user.ask("LeaseGrant", pb::LeaseGrantRequest { ttl: 600, id: lease }).await.unwrap();
    let own = user.clone();
    let request = LockRequest { name: bytes(name), lease };
    let call = tokio::spawn(async move { own.ask("Lock", request).await });
    until_key(user, &format!("{name}/{lease}"), 1).await;
    call
}

#[tokio::test]
async fn two_users_wait_at_once_and_a_cancelled_one_loses_its_key() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let a = root.tenant("a").await;
    let b = root.tenant("b").await;
    lock(&a, "a/n", 1).await.await.unwrap().unwrap();
    lock(&b, "b/n", 2).await.await.unwrap().unwrap();
    let of_a = lock(&a, "a/n", 3).await;
    let of_b = lock(&b, "b/n", 4).await;
    b.ask("Unlock", UnlockRequest { key: bytes("b/n/2") }).await.unwrap();
    timeout(LIMIT, of_b).await.unwrap().unwrap().unwrap();
    of_a.abort();
    until_key(&root, "a/n/3", 0).await;
}

#[tokio::test]
async fn a_right_that_is_taken_away_ends_a_waiter_and_an_observer() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let user = root.tenant("a").await;
    lock(&root, "a/n", 1).await.await.unwrap().unwrap();
    let waiting = lock(&user, "a/n", 2).await;
    let request = LeaderRequest { name: bytes("a/n") }.encode_to_vec();
    let observing = user.begin::<LeaderResponse>("/v3electionpb.Election/Observe", request, true);
    let mut observer = observing.await.unwrap();
    observer.next().await.unwrap();
    root.ask("RoleRevokePermission", revocation("a", on_prefix(Readwrite, "a/"))).await.unwrap();
    refused(timeout(LIMIT, waiting).await.unwrap().unwrap(), (Code::Unknown, DENIED.1));
    refused(observer.next().await, (Code::Unknown, DENIED.1));
    until_key(&root, "a/n/2", 0).await;
}
