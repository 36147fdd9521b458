//! What `take-over --check` warns of, without changing its exit code.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::http;
use metastore_tests::client::requests::{Operation, branches, compare, delete, key, put};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::enable_auth;
use metastore_tests::relay::Relays;
use pb::alarm_request::AlarmAction;
use pb::compare::{CompareResult, TargetUnion};

use crate::harness::{FORWARD, check, copy, standby_of, take_over, three_on};
use crate::proxy::{Proxies, When};
use crate::source::SourceCluster;

/// Above etcd's default, whatever the size of the volume.
const QUOTA: (&str, &str) = ("METASTORE_QUOTA_BACKEND_BYTES", "3000000000");

/// Panics unless the check passes with one warning for each text.
async fn assert_warns(core: &Core, texts: &[&str]) -> Ended {
    let checked = check(core).await;
    let warnings: Vec<_> = checked.output.lines().filter(|it| it.starts_with("warning:")).collect();
    assert_eq!(warnings.len(), texts.len(), "{}", checked.output);
    for text in texts {
        assert!(warnings.iter().any(|it| it.contains(text)), "{text}: {}", checked.output);
    }
    checked.assert(0, if texts.is_empty() { "would work. " } else { "would work, but first" });
    checked
}

#[tokio::test(flavor = "multi_thread")]
async fn only_writes_that_no_member_has_forwarded_are_reported() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 1, "").await;
    let etcd = &source.clients[0];
    etcd.set("before the copy", "").await;
    let proxies = Proxies::start(&source.urls).await;
    let relays = Relays::distant(std::slice::from_ref(&proxies.urls));
    let variables = [("METASTORE_FOLLOW", &*relays.urls[0]), FORWARD, QUOTA];
    let standby = three_on(&copy(&site, &source.urls[0], &[]).await, &variables).await;
    let is_new = || [compare("new", CompareResult::Equal, TargetUnion::Version(0))];
    for client in standby.cores.iter().map(Core::client) {
        client.set("new", "").await;
        client.txn(branches(is_new(), [], [put("other", "").op()])).await.unwrap();
        client.delete(delete("new")).await.unwrap();
        client.txn(branches(is_new(), [put("new", "").op()], [])).await.unwrap();
    }
    let client = standby.client(1);
    let lease = client.granted(2).await;
    client.put(pb::PutRequest { lease, ..put("expires", "") }).await.unwrap();
    let held = proxies.hold(When::After, "Put", 0);
    let (lost, ()) = tokio::join!(client.put(put("lost", "")), async { drop(held.await) });
    lost.unwrap_err();
    // An unanswered write that has not run must not hide a direct one.
    let held = proxies.hold(When::Before, "Put", 0);
    let (lost, ()) = tokio::join!(client.put(put("never", "")), async { drop(held.await) });
    lost.unwrap_err();
    let has_expired = async || client.get("expires").await.is_none().then_some(());
    eventually("the lease expires", LIMIT, has_expired).await;
    assert_warns(&standby.cores[0], &[]).await.assert(0, "No client was seen to write");

    let revision = etcd.set("/direct\n", "").await;
    // Each response has that revision too.
    client.delete(delete("missing")).await.unwrap();
    client.txn(branches(is_new(), [put("new", "").op()], [key("new").op()])).await.unwrap();
    client.granted(600).await;
    let direct = format!(
        "1 write that this cluster did not forward, most recently to the key \"/direct\\n\" at \
         revision {revision}"
    );
    assert_warns(&standby.cores[2], &[&direct]).await;
    Ended::of(take_over(&standby.cores[0], &site, source.id().await)).await.assert(0, &direct);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_could_not_continue_or_would_lock_clients_out_are_named() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 3, "").await;
    let urls = source.urls.join(",");
    let variables = [("METASTORE_FOLLOW", &*urls), FORWARD, QUOTA];
    let mut standby = three_on(&copy(&site, &urls, &[]).await, &variables).await;
    standby.cores[1].unset("METASTORE_FOLLOW");
    standby.cores[1].unset(FORWARD.0);
    standby.cores[2].set("METASTORE_FOLLOW", &source.urls[..2].join(","));
    standby.cores[2].set("METASTORE_ROOT_PASSWORD", "secret");
    for core in &mut standby.cores[1..] {
        core.stop().await;
        core.restart().await;
    }
    standby.leader().await;
    let obstacle = "member m2: METASTORE_ROOT_PASSWORD is set, and the source has no user root";
    check(&standby.cores[0]).await.assert(69, obstacle);
    Ended::of(take_over(&standby.cores[0], &site, source.id().await)).await.assert(69, obstacle);

    standby.cores[2].stop().await;
    standby.cores[2].unset("METASTORE_ROOT_PASSWORD");
    standby.cores[2].restart().await;
    standby.leader().await;
    let texts = [
        "member m1: it could not continue a take-over: METASTORE_FOLLOW is not set",
        "member m1: METASTORE_FOLLOW_FORWARD is not set",
        "member m2: it could not continue a take-over: METASTORE_FOLLOW lacks a URL",
    ];
    assert_warns(&standby.cores[0], &texts).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn higher_limits_and_an_alarm_of_the_source_are_reported() {
    let Some(site) = Site::new() else { return };
    let flags = "--max-txn-ops=129 --max-request-bytes=1600000 --quota-backend-bytes=4294967296";
    let source = SourceCluster::start(&site, 1, flags).await;
    let mut standby = standby_of(&site, &source.urls[0], &[QUOTA]).await;
    let limits = ["METASTORE_MAX_TXN_OPS", "METASTORE_MAX_REQUEST_BYTES", "quota is 4"];
    assert_warns(&standby, &limits).await;

    standby.stop().await;
    standby.set("METASTORE_MAX_TXN_OPS", "129");
    standby.set("METASTORE_MAX_REQUEST_BYTES", "1600000");
    standby.set(QUOTA.0, "4294967296");
    standby.restart().await;
    assert_warns(&standby, &[]).await;
    source.clients[0].alarms(AlarmAction::Activate, pb::AlarmType::Nospace).await;
    assert_warns(&standby, &["the source has the alarm NOSPACE"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_version_the_quota_and_the_v2_keys_of_etcd_3_4_are_reported() {
    let Some(site) = Site::of("etcd-3.4") else { return };
    let source =
        SourceCluster::start(&site, 1, "--enable-v2 --quota-backend-bytes=4294967296").await;
    let standby = standby_of(&site, &source.urls[0], &[QUOTA]).await;
    let old = ["the source is etcd 3.4.16", "quota is 4"];
    assert_warns(&standby, &old).await;
    let address = source.urls[0].trim_start_matches("http://");
    let written = http::request(address, "PUT", "/v2/keys/flannel?value=1", "").await.unwrap();
    assert_eq!(written.status, 201);
    assert_warns(&standby, &[old[0], old[1], "the source has v2 keys"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_would_not_know_the_users_of_certificates_is_reported() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::with_tls(&site).await;
    enable_auth(&source.clients[0]).await;
    let urls = source.urls.join(",");
    let [ca, root] = ["ca", "root"].map(|it| site.path(it));
    let standby = Core::start_with(&[
        ("METASTORE_FOLLOW", &urls),
        ("METASTORE_FOLLOW_TRUSTED_CA_FILE", text(&ca)),
        ("METASTORE_FOLLOW_CERT_FILE", text(&root)),
        ("METASTORE_FOLLOW_KEY_FILE", text(&root)),
        QUOTA,
    ])
    .await;
    assert_warns(&standby, &["set METASTORE_CLIENT_CERT_AUTH=true"]).await;
}
