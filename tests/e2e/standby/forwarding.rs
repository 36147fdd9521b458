//! A standby that forwards requests to etcd.

use futures_util::future::join_all;
use metastore_messages::v3electionpb::election_client::ElectionClient;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_messages::{authpb, etcdserverpb as pb, v3electionpb, v3lockpb};
use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::client::requests::{
    Operation, branches, bytes, compare, delete, delete_span, everything, key, prefix, put, txn,
};
use metastore_tests::client::{Client, assert_refused, revision};
use metastore_tests::cluster::LIMIT;
use metastore_tests::data::{Values, count};
use metastore_tests::etcd::observed::{as_root, login};
use metastore_tests::etcd::programs::Etcd;
use metastore_tests::etcd::site::Site;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{ROOT, enable_auth};
use pb::compare::{CompareResult, TargetUnion};
use serde_json::json;
use tonic::{Code, Request};

use crate::harness::{
    FORWARD, assert_equal, copy, reaches, serializable, shows, standby_of, three_on,
};
use crate::proxy::{Proxies, When};

async fn pair(site: &Site) -> (Etcd, Core) {
    let etcd = site.etcd().await;
    let standby = standby_of(site, &etcd.url, &[FORWARD]).await;
    (etcd, standby)
}

/// Transactions with every kind of compare and every option of a range.
fn transactions() -> Vec<pb::TxnRequest> {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    let all = everything;
    let mut reads = vec![
        pb::RangeRequest { limit: 1, keys_only: true, ..all() },
        pb::RangeRequest { count_only: true, ..all() },
        pb::RangeRequest { revision: 3, ..all() },
        pb::RangeRequest { min_mod_revision: 3, max_mod_revision: 4, ..all() },
        pb::RangeRequest { min_create_revision: 3, max_create_revision: 3, ..all() },
    ];
    let sorted = |it| pb::RangeRequest { sort_target: it / 2, sort_order: 1 + it % 2, ..all() };
    reads.extend((0..10).map(sorted));
    let write = || pb::PutRequest { prev_kv: true, ..put("written", "v") }.op();
    let mut all = vec![txn(reads.into_iter().map(Operation::op).chain([write()]))];
    let operands = [
        TargetUnion::Version(1),
        TargetUnion::CreateRevision(3),
        TargetUnion::ModRevision(4),
        TargetUnion::Value(bytes("2")),
        TargetUnion::Lease(7),
    ];
    for (operand, result) in
        operands.iter().flat_map(|it| [Equal, Greater, Less, NotEqual].map(|r| (it, r)))
    {
        let nested = txn([pb::DeleteRangeRequest { prev_kv: true, ..delete("written") }.op()]);
        all.push(branches([compare("b", result, operand.clone())], [write()], [nested.op()]));
    }
    all
}

/// The responses of `client` to a fixed series of writes, without the ids in their headers.
async fn responses(client: &Client) -> Vec<String> {
    let mut seen = Vec::new();
    macro_rules! note {
        ($call:expr) => {
            let response = $call.await.map_err(|it| (it.code(), it.message().to_owned()));
            let response = response.map(|mut it| (revision(&it.header.take()), it));
            seen.push(format!("{response:?}"));
        };
    }
    for id in [7, 7] {
        note!(client.grant(pb::LeaseGrantRequest { id, ttl: 600 }));
    }
    for (name, value, lease) in [("c", "1", 0), ("b", "0", 7), ("b", "2", 7), ("a", "3", 8)] {
        note!(client.put(pb::PutRequest { lease, prev_kv: true, ..put(name, value) }));
    }
    note!(client.put(pb::PutRequest { ignore_lease: true, ..put("c", "4") }));
    note!(client.put(pb::PutRequest { ignore_value: true, ..put("missing", "") }));
    for request in transactions() {
        note!(client.txn(request));
    }
    note!(client.leases(pb::LeaseLeasesRequest {}));
    for id in [7, 7] {
        note!(client.revoke(pb::LeaseRevokeRequest { id }));
    }
    note!(client.time_to_live(pb::LeaseTimeToLiveRequest { id: 7, keys: true }));
    note!(client.delete(pb::DeleteRangeRequest { prev_kv: true, ..delete_span("a", "d") }));
    for revision in [5, 5, 1000] {
        note!(client.compact(pb::CompactionRequest { revision, physical: false }));
    }
    note!(client.range(pb::RangeRequest { revision: 4, serializable: true, ..everything() }));
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_writes_get_the_responses_and_errors_of_etcd() {
    let Some(site) = Site::new() else { return };
    let (etcd, standby) = pair(&site).await;
    let other = site.programs.start(&site.path("other")).await;
    let seen = responses(&standby.client()).await;
    let expected = responses(&other.client()).await;
    seen.iter().zip(&expected).for_each(|(seen, expected)| assert_eq!(seen, expected));
    assert_equal(&standby, &etcd.client()).await;
    let own = standby.client().status(pb::StatusRequest {}).await.unwrap().header.unwrap();
    let mut gateway = Gateway::connect(&standby.address()).await;
    let response = gateway.call("/v3/kv/put", json!({ "key": base64("json") })).await;
    assert_eq!(response["header"]["cluster_id"], own.cluster_id.to_string());
    assert_eq!(response["header"]["revision"], (own.revision + 1).to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_side_reads_what_the_other_has_acknowledged() {
    let Some(site) = Site::new() else { return };
    let (etcd, standby) = pair(&site).await;
    let source = etcd.client();
    let client = standby.client();
    for number in (0..200).map(|it| it.to_string()) {
        source.set("theirs", &number).await;
        assert_eq!(client.value("theirs").await, number);
        client.set("ours", &number).await;
        assert_eq!(client.range(serializable("ours")).await.unwrap().kvs[0].value, number);
        assert_eq!(source.value("ours").await, number);
    }
    shows(&standby, "metastore_standby_forwarded_writes_total", 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_renewed_at_the_source_and_ends_there() {
    let Some(site) = Site::new() else { return };
    let (etcd, standby) = pair(&site).await;
    let client = standby.client();
    let id = client.granted(2).await;
    let began = tokio::time::Instant::now();
    client.put(pb::PutRequest { lease: id, ..put("held", "") }).await.unwrap();
    while began.elapsed().as_secs() < 3 {
        assert_eq!(client.keep_alive(&[id]).await.unwrap()[0].ttl, 2);
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let lease = client.time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true }).await.unwrap();
    assert_eq!((lease.granted_ttl, lease.keys), (2, vec![bytes("held")]));
    assert!(etcd.client().get("held").await.is_some());
    eventually("the key expires", LIMIT, async || {
        client.get("held").await.xor(Some(<_>::default()))
    })
    .await;
    assert_eq!(client.keep_alive(&[id]).await.unwrap()[0].ttl, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_wait_in_one_queue_for_a_lock_and_an_election() {
    let Some(site) = Site::new() else { return };
    let (etcd, standby) = pair(&site).await;
    let source = etcd.client();
    let client = standby.client();
    let lock = |client: &Client, lease| {
        let mut locks = LockClient::new(client.channel());
        let request = v3lockpb::LockRequest { name: bytes("lock"), lease };
        tokio::spawn(async move { locks.lock(request).await.unwrap().into_inner().key })
    };
    let queue_has = async |len| {
        let has = async || (count(&source, "lock").await == len).then_some(());
        eventually("the queue has its length", LIMIT, has).await;
    };
    let first = lock(&source, 0).await.unwrap();
    let lease = client.granted(600).await;
    let cancelled = lock(&client, 0);
    queue_has(2).await;
    let second = lock(&client, lease);
    queue_has(3).await;
    cancelled.abort();
    queue_has(2).await;
    assert!(!second.is_finished());
    let mut locks = LockClient::new(client.channel());
    locks.unlock(v3lockpb::UnlockRequest { key: first }).await.unwrap();
    assert_eq!(second.await.unwrap(), lock(&client, lease).await.unwrap());

    let name = bytes("election");
    let mut here = ElectionClient::new(client.channel());
    for value in ["first", "second"].map(bytes) {
        let request =
            v3electionpb::CampaignRequest { name: name.clone(), lease, value: value.clone() };
        here.campaign(request).await.unwrap();
        let request = v3electionpb::LeaderRequest { name: name.clone() };
        let leader = ElectionClient::new(source.channel()).leader(request).await.unwrap();
        assert_eq!(leader.into_inner().kv.unwrap().value, value);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_response_is_lost_is_not_repeated() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    let proxies = Proxies::start(std::slice::from_ref(&etcd.url)).await;
    let standby = standby_of(&site, &proxies.urls, &[FORWARD]).await;
    let client = standby.client();
    let held = proxies.hold(When::After, "Put", 0);
    let (written, ()) = tokio::join!(client.put(put("once", "")), async { drop(held.await) });
    let unknown = "etcdserver: request timed out, possibly due to connection lost";
    assert_refused(written, Code::Unavailable, unknown);
    assert_eq!(client.get("once").await.unwrap().version, 1);

    etcd.process.kill();
    shows(&standby, "metastore_standby_task_failing{task=\"forwarding\"}", 1).await;
    let repeatable = "there is no connection available";
    assert_refused(client.put(put("never", "")).await, Code::Unavailable, repeatable);
    let error = client.range(key("once")).await.unwrap_err();
    assert!(error.message().contains("cannot reach the source"), "{error}");
    assert_eq!(client.range(serializable("once")).await.unwrap().count, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_has_only_its_own_rights_although_the_standby_is_root() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let credentials = [("METASTORE_FOLLOW_USER", ROOT[0]), ("METASTORE_FOLLOW_PASSWORD", ROOT[1])];
    let standby = standby_of(&site, &etcd.url, &[&credentials[..], &[FORWARD]].concat()).await;
    let source = etcd.client();
    let client = standby.client();
    let lease = client.granted(600).await;
    client.put(pb::PutRequest { lease, ..put("secret", "") }).await.unwrap();
    let role = pb::AuthRoleAddRequest { name: "here".to_owned() };
    let refused = pb::auth_client::AuthClient::new(client.channel()).role_add(role).await;
    assert!(refused.unwrap_err().message().contains("does not forward changes of users"));
    enable_auth(&source).await;
    let mut auth = as_root(&source).await;
    let name = || "app".to_owned();
    let perm = Some(authpb::Permission { perm_type: 2, key: bytes("app"), ..<_>::default() });
    auth.role_add(pb::AuthRoleAddRequest { name: name() }).await.unwrap();
    auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: name(), perm })
        .await
        .unwrap();
    let user = pb::AuthUserAddRequest { name: name(), password: name(), ..<_>::default() };
    auth.user_add(user).await.unwrap();
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: name(), role: name() })
        .await
        .unwrap();
    let token = eventually("the user can write", LIMIT, async || {
        client.put(put("app", "")).await.err().filter(|it| it.code() == Code::InvalidArgument)?;
        let token = login(&client, "app", "app").await?;
        client.kv().put(with(&token, put("app", ""))).await.ok().map(|_| token)
    })
    .await;
    let before =
        revision(&client.kv().range(with(&token, key("app"))).await.unwrap().get_ref().header);
    let mut leases = pb::lease_client::LeaseClient::new(client.channel());
    let compaction = pb::CompactionRequest { revision: before, physical: false };
    let refusals = [
        client.kv().put(with(&token, put("other", ""))).await.err(),
        client.kv().txn(with(&token, txn([put("app", "").op(), key("secret").op()]))).await.err(),
        client.kv().compact(with(&token, compaction)).await.err(),
        leases.lease_revoke(with(&token, pb::LeaseRevokeRequest { id: lease })).await.err(),
    ];
    assert_eq!(refusals.map(|it| it.map(|it| it.code())), [Some(Code::PermissionDenied); 4]);
    let after = client.kv().range(with(&token, key("app"))).await.unwrap();
    assert_eq!(revision(&after.get_ref().header), before);
}

fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_beyond_the_memory_budget_arrive_whole() {
    const KEYS: usize = 80;
    let Some(site) = Site::new() else { return };
    let (etcd, standby) = pair(&site).await;
    let values = Values::of(500_000);
    let client = standby.client();
    values.fill(&etcd.client(), "k", 0..KEYS, |_| 0).await;
    client.revision().await;
    let before = standby.peak_bytes();
    let read = || client.txn(txn([put("x", "").op(), prefix("k").op()]));
    for response in join_all((0..6).map(|_| read())).await {
        let response = response.unwrap().responses.pop().unwrap().response;
        let Some(pb::response_op::Response::ResponseRange(range)) = response else { panic!() };
        assert_eq!(range.kvs.len(), KEYS);
        range.kvs.iter().enumerate().for_each(|(number, kv)| values.assert_is(kv, "k", number));
    }
    // The responses have 240 MB.
    assert!(standby.peak_bytes() < before + (80 << 20), "{before}, {}", standby.peak_bytes());
}

/// The source could execute the delete after the client has got the lock at another member.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_key_of_a_queue_stays_when_its_call_is_cancelled() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let proxies = Proxies::start(std::slice::from_ref(&etcd.url)).await;
    let standby = standby_of(&site, &proxies.urls, &[FORWARD]).await;
    let source = etcd.client();
    let mut locks = LockClient::new(standby.client().channel());
    let request = |lease| v3lockpb::LockRequest { name: bytes("lock"), lease };
    let first = locks.lock(request(0)).await.unwrap().into_inner().key;
    let lease = source.granted(600).await;
    let mut waiting = locks.clone();
    let waiter = tokio::spawn(async move { waiting.lock(request(lease)).await });
    let is_queued = async || (count(&standby.client(), "lock").await == 2).then_some(());
    eventually("the second call waits", LIMIT, is_queued).await;
    // The call has become the first, and waits for the source's revision.
    let reads = proxies.hold_ranges().await;
    source.delete(delete(first)).await.unwrap();
    reaches(&standby, source.revision().await).await;
    waiter.abort();
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    drop(reads);
    assert_eq!(count(&source, "lock").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_leader_forwards_no_write() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let variables = [("METASTORE_FOLLOW", &*etcd.url), FORWARD];
    let mut standby = three_on(&copy(&site, &etcd.url, &[]).await, &variables).await;
    standby.client(0).set("before", "").await;
    standby.cores[1..].iter_mut().for_each(Core::kill);
    shows(&standby.cores[0], "etcd_server_has_leader", 0).await;
    assert_refused(
        standby.client(0).put(put("after", "")).await,
        Code::Unavailable,
        "etcdserver: no leader",
    );
    assert_eq!(etcd.client().get("after").await, None);
}
