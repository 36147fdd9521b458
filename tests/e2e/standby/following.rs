//! What a standby serves and refuses, and what it does to its source.

use std::time::Duration;

use metastore_messages::{etcdserverpb as pb, v3electionpb, v3lockpb};
use metastore_tests::client::requests::{Operation, delete, key, put, txn, watch};
use metastore_tests::client::watching::{Watching, briefs};
use metastore_tests::client::{CallResult, Client, numbered};
use metastore_tests::cluster::LIMIT;
use metastore_tests::data::Values;
use metastore_tests::etcd::observed::{as_root, login};
use metastore_tests::etcd::site::{Site, text};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, Sidecar, released_binary};
use metastore_tests::operator::{ROOT, enable_auth, logged};
use pb::auth_client::AuthClient;
use tokio::task::JoinSet;
use tonic::{Code, Request};

use crate::harness::{
    OFTEN, assert_equal, converges, copy, hash, reaches, serializable, shows, standby_of,
};

#[track_caller]
fn assert_refused_as_standby<T: std::fmt::Debug>(result: CallResult<T>) {
    let status = result.unwrap_err();
    let is_named = status.message().contains("this cluster is a read-only standby");
    // As in etcd, all errors of locks and elections have the code Unknown.
    assert!(
        [Code::FailedPrecondition, Code::Unknown].contains(&status.code()) && is_named,
        "{status}"
    );
}

#[tokio::test]
async fn a_standby_serves_watches_and_serializable_reads_and_refuses_the_rest() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let standby = standby_of(&site, &etcd.url, &[("METASTORE_ROOT_PASSWORD", "unused")]).await;
    let source = etcd.client();
    let client = standby.client();
    let mut watching = Watching::one(&client, watch("a")).await;
    let id = source.granted(3600).await;
    source.put(pb::PutRequest { lease: id, ..put("a", "1") }).await.unwrap();
    assert_eq!(briefs(&watching.events(1).await), ["PUT a=1"]);
    assert_eq!(
        client.range(serializable("a")).await.unwrap().kvs,
        [source.get("a").await.unwrap()]
    );
    client.txn(txn([serializable("a").op()])).await.unwrap();

    assert_refused_as_standby(client.range(key("a")).await);
    assert_refused_as_standby(client.range_stream(key("a")).await);
    assert_refused_as_standby(client.txn(txn([key("a").op()])).await);
    assert_refused_as_standby(client.put(put("a", "2")).await);
    assert_refused_as_standby(client.delete(delete("a")).await);
    assert_refused_as_standby(client.txn(txn([put("a", "2").op()])).await);
    assert_refused_as_standby(
        client.compact(pb::CompactionRequest { revision: 2, physical: false }).await,
    );
    assert_refused_as_standby(client.grant(pb::LeaseGrantRequest { id: 0, ttl: 5 }).await);
    assert_refused_as_standby(client.revoke(pb::LeaseRevokeRequest { id }).await);
    assert_refused_as_standby(client.keep_alive(&[id]).await);
    let role = pb::AuthRoleAddRequest { name: "r".to_owned() };
    assert_refused_as_standby(AuthClient::new(client.channel()).role_add(role).await);
    let lock = v3lockpb::LockRequest { name: "lock".into(), lease: id };
    assert_refused_as_standby(
        v3lockpb::lock_client::LockClient::new(client.channel()).lock(lock).await,
    );
    let mut election = v3electionpb::election_client::ElectionClient::new(client.channel());
    assert_refused_as_standby(
        election.leader(v3electionpb::LeaderRequest { name: "e".into() }).await,
    );
    assert_equal(&standby, &source).await;
}

#[tokio::test]
async fn following_changes_nothing_at_the_source() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let source = etcd.client();
    let id = source.granted(3600).await;
    source.put(pb::PutRequest { lease: id, ..put("a", "1") }).await.unwrap();
    let left = async || {
        source.time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await.unwrap().ttl
    };
    let members = async || source.member_list(Default::default()).await.unwrap().members;
    let before = (hash(&source).await, members().await);
    let standby = standby_of(&site, &etcd.url, &[OFTEN]).await;
    shows(&standby, "metastore_standby_hashes_agree", 1).await;
    eventually("no poll renews the lease", LIMIT, async || (left().await < 3596).then_some(()))
        .await;
    assert_eq!((hash(&source).await, members().await), before);
}

/// 0.4.0's hash differs from etcd's if no key is live, and the store is compacted at a delete.
#[tokio::test]
#[ignore = "it needs the last release, which `make test-upgrade` builds"]
async fn a_standby_accepts_the_hash_of_an_older_release() {
    let Some(site) = Site::new() else { return };
    let data = tempfile::tempdir().unwrap();
    let mut source = Core::launch_program(&released_binary(), data.path(), &[]);
    source.ready().await;
    let standby = standby_of(&site, &source.url(), &[OFTEN]).await;
    let client = source.client();
    client.set("a", "1").await;
    client.delete(delete("a")).await.unwrap();
    reaches(&standby, client.set("b", "2").await).await;
    client.compact_to(3).await;
    shows(&standby, "etcd_debugging_mvcc_compact_revision", 3).await;
    client.delete(delete("b")).await.unwrap();
    shows(&standby, "metastore_standby_compared_revision", 5).await;
    shows(&standby, "metastore_standby_hashes_agree", 1).await;
    assert_ne!(hash(&client).await, hash(&standby.client()).await);
}

#[tokio::test]
async fn a_lease_expires_at_the_source_alone() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let standby = standby_of(&site, &source.url(), &[]).await;
    let client = source.client();
    let id = source.client().granted(3).await;
    client.put(pb::PutRequest { lease: id, ..put("held", "") }).await.unwrap();
    reaches(&standby, 2).await;
    throughout("the renewed key stays", Duration::from_secs(6), async || {
        client.keep_alive(&[id]).await.unwrap();
        standby.client().range(serializable("held")).await.unwrap().count == 1
    })
    .await;
    assert!(standby.metric::<u64>("etcd_server_proposals_committed_total").await.unwrap() < 15);
    reaches(&standby, 3).await;
    assert_equal(&standby, &client).await;
}

#[tokio::test]
async fn a_standby_that_was_away_catches_up_with_many_watches() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let mut standby = standby_of(&site, &etcd.url, &[]).await;
    standby.kill();
    // More revisions than one set of watches covers.
    let mut writers = JoinSet::new();
    for writer in 0..100 {
        let source = etcd.client();
        writers.spawn(async move {
            for number in 0..400 {
                source.set(numbered("k", (writer * number) % 5000), number.to_string()).await;
            }
        });
    }
    writers.join_all().await;
    standby.restart().await;
    converges(&standby, &etcd.client()).await;
    etcd.client().set("later", "").await;
    converges(&standby, &etcd.client()).await;
    assert!(!standby.output().contains("fails"), "{}", standby.output());
}

#[tokio::test]
async fn a_full_standby_pauses_and_skips_nothing() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let mut standby =
        standby_of(&site, &source.url(), &[("METASTORE_QUOTA_BACKEND_BYTES", "1MiB")]).await;
    Values::of(100_000).fill(&source.client(), "k", 0..40, |_| 0).await;
    source.client().delete(delete(numbered("k", 0))).await.unwrap();
    // As for clients, writes that are under way together may exceed the quota.
    let used = async || standby.metric::<i64>("etcd_mvcc_db_total_size_in_use_in_bytes").await;
    eventually("the standby is nearly full", LIMIT, async || {
        used().await.filter(|it| *it > 900_000)
    })
    .await;
    Values::of(100_000).fill(&source.client(), "k", 40..45, |_| 0).await;
    logged(&standby, "following is paused by the standby's alarm NOSPACE").await;
    standby.stop().await;
    standby.set("METASTORE_QUOTA_BACKEND_BYTES", "100MiB");
    standby.restart().await;
    assert_equal(&standby, &source.client()).await;
}

async fn read_as(client: &Client, token: &str) -> CallResult<()> {
    let mut request = Request::new(serializable("a"));
    request.metadata_mut().insert("token", token.parse().unwrap());
    client.kv().range(request).await.map(drop)
}

#[tokio::test]
async fn a_change_of_users_ends_only_the_tokens_that_it_concerns() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let file = site.path("password");
    std::fs::write(&file, ROOT[1]).unwrap();
    let data = copy(&site, &etcd.url, &["--user", "root", "--password-file", text(&file)]).await;
    let variables = [
        ("METASTORE_FOLLOW", &*etcd.url),
        ("METASTORE_FOLLOW_USER", "root"),
        ("METASTORE_FOLLOW_PASSWORD_FILE", text(&file)),
    ];
    let mut standby = Core::launch_on(&data, &variables);
    standby.ready().await;
    let client = standby.client();
    enable_auth(&etcd.client()).await;
    let mut root = as_root(&etcd.client()).await;
    let name = || "ann".to_owned();
    let add = pb::AuthUserAddRequest { name: name(), password: "old".into(), ..Default::default() };
    root.user_add(add).await.unwrap();
    root.user_grant_role(pb::AuthUserGrantRoleRequest { user: name(), role: "root".into() })
        .await
        .unwrap();
    // Until the users are copied, the standby refuses every call with another error.
    eventually("auth is on", LIMIT, async || {
        let refusal = client.range(serializable("a")).await.err()?;
        refusal.message().contains("user name is empty").then_some(())
    })
    .await;
    let ann = eventually("ann may read", LIMIT, async || {
        let token = login(&client, "ann", "old").await?;
        read_as(&client, &token).await.ok().map(|()| token)
    })
    .await;
    let other = login(&client, ROOT[0], ROOT[1]).await.unwrap();
    let change = pb::AuthUserChangePasswordRequest {
        name: name(),
        password: "new".into(),
        ..Default::default()
    };
    root.user_change_password(change).await.unwrap();
    eventually("the old token ends", LIMIT, async || read_as(&client, &ann).await.err()).await;
    read_as(&client, &other).await.unwrap();
    assert!(login(&client, "ann", "new").await.is_some());
    assert!(!standby.output().contains(ROOT[1]));
    // The change of users has not lowered the feature level.
    standby.stop().await;
    standby.restart().await;
    shows(&standby, "metastore_standby_stopped", 0).await;
}

#[tokio::test]
async fn the_page_shows_lag_and_hashes_and_the_sidecar_does_not_compact() {
    let Some(site) = Site::new() else { return };
    let mut source = Core::start().await;
    let standby = standby_of(&site, &source.url(), &[OFTEN]).await;
    let eager = [
        ("METASTORE_CHECK_INTERVAL", "1s"),
        ("METASTORE_KEEP_REVISIONS", "1"),
        ("METASTORE_KEEP_DURATION", "0s"),
    ];
    let sidecar = Sidecar::start(&standby, &eager).await;
    for value in ["1", "2", "3"] {
        source.client().set("a", value).await;
    }
    let report = async |what: &str, holds: fn(&serde_json::Value) -> bool| {
        eventually(what, LIMIT, async || {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let report = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok();
            report.filter(holds)
        })
        .await
    };
    report("the hashes agree", |report| {
        report["standby"]["compared_revision"] == 4 && report["standby"]["hashes_agree"] == true
    })
    .await;
    let skipped = report("a run is skipped", |report| {
        report["compaction"]["last_run"].to_string().contains("standby")
    })
    .await;
    assert_eq!(skipped["history"]["compacted_revision"], 0);
    let page = sidecar.probe("/").await.body;
    assert!(["STANDBY", "following", "agree"].iter().all(|it| page.contains(it)), "{page}");
    source.kill();
    let lost = report("the lag grows", |it| it["standby"]["lag_ms"].as_u64() > Some(3000)).await;
    assert!(lost["warnings"].to_string().contains("the source"), "{lost}");
    assert_eq!(sidecar.probe("/readiness").await.status, 200);
    // The sidecar refreshes core's metrics less often than its report.
    eventually("the sidecar's metrics show the failure", LIMIT, async || {
        let metrics = sidecar.probe("/metrics").await.body;
        metrics.contains("metastore_standby_task_failing{task=\"lag\"} 1").then_some(())
    })
    .await;
}
