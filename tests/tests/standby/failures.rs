//! A standby that cannot or must not follow keeps its data, and serves it.

use metastore_messages::etcdserverpb::AlarmType;
use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use metastore_tests::client::Client;
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::programs::Etcd;
use metastore_tests::etcd::site::Site;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::{enable_auth, logged};

use crate::harness::{OFTEN, assert_equal, hash, reaches, shows, standby_of};

const NEW_COPY: &str = "metastore-core restore --follow URL --data-dir DIR";

async fn write(client: &Client, pairs: &[(&str, &str)]) {
    for (key, value) in pairs {
        client.set(key, value).await;
    }
}

/// Panics unless the standby stops for this reason, for good, and with its data as it was.
async fn assert_stops(standby: &mut Core, reason: &str) {
    let before = hash(&standby.client()).await.unwrap();
    shows(standby, "metastore_standby_stopped", 1).await;
    logged(standby, &format!("following has stopped at revision {}: {reason}", before.2)).await;
    assert!(standby.output().contains(NEW_COPY));
    standby.kill();
    standby.restart().await;
    shows(standby, "metastore_standby_stopped", 1).await;
    assert_eq!(hash(&standby.client()).await, Some(before));
}

#[tokio::test]
async fn a_missed_compaction_stops_following() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    write(&etcd.client(), &[("a", "1")]).await;
    let mut standby = standby_of(&site, &etcd.url, &[]).await;
    standby.kill();
    write(&etcd.client(), &[("a", "2"), ("a", "3")]).await;
    etcd.client().compact_to(4).await;
    standby.restart().await;
    assert_stops(&mut standby, "the source has compacted").await;
}

#[tokio::test]
async fn a_compaction_up_to_the_standbys_revision_stops_nothing() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    write(&etcd.client(), &[("a", "1"), ("a", "2")]).await;
    let mut standby = standby_of(&site, &etcd.url, &[]).await;
    standby.kill();
    etcd.client().compact_to(3).await;
    write(&etcd.client(), &[("a", "3")]).await;
    standby.restart().await;
    assert_equal(&standby, &etcd.client()).await;
}

/// A standby of an etcd with two writes, which then follows an etcd with the same cluster id and
/// these writes, as after a restore.
async fn after_restore(site: &Site, writes: &[(&str, &str)]) -> (Core, Etcd) {
    let (first, second) = (site.etcd().await, site.programs.start(&site.path("second")).await);
    write(&first.client(), &[("a", "1"), ("b", "1")]).await;
    write(&second.client(), writes).await;
    let mut standby = standby_of(site, &first.url, &[OFTEN]).await;
    standby.kill();
    standby.set("METASTORE_FOLLOW", &second.url);
    standby.restart().await;
    (standby, second)
}

#[tokio::test]
async fn a_restored_source_stops_following_although_it_has_the_cluster_id() {
    let behind = [("a", "1")];
    let ahead = [("a", "1"), ("b", "other"), ("c", "1")];
    let with_same_last_write = [("z", "1"), ("b", "1"), ("z", "2")];
    for writes in [&behind[..], &ahead, &with_same_last_write] {
        let Some(site) = Site::new() else { return };
        let (mut standby, _etcd) = after_restore(&site, writes).await;
        assert_stops(&mut standby, "the source has another history").await;
        reaches(&standby, 3).await;
    }
}

#[tokio::test]
async fn a_difference_in_older_data_shows_in_the_hash() {
    let Some(site) = Site::new() else { return };
    let (standby, _etcd) = after_restore(&site, &[("a", "other"), ("b", "1")]).await;
    shows(&standby, "metastore_standby_hashes_agree", 0).await;
    logged(&standby, NEW_COPY).await;
}

#[tokio::test]
async fn a_wrong_url_is_reported_and_following_resumes_with_the_right_one() {
    let Some(site) = Site::new() else { return };
    let (source, other) = (Core::start().await, site.etcd().await);
    write(&other.client(), &[("foreign", "1")]).await;
    let mut standby = standby_of(&site, &source.url(), &[]).await;
    for (url, sentence) in [
        (other.url.clone(), "correct METASTORE_FOLLOW, or, to make a new copy"),
        (standby.url(), "is a member of this standby"),
        (String::new(), "METASTORE_FOLLOW is not set"),
    ] {
        standby.kill();
        standby.set("METASTORE_FOLLOW", &url);
        standby.restart().await;
        logged(&standby, sentence).await;
        shows(&standby, "metastore_standby_task_failing{task=\"lag\"}", 1).await;
    }
    write(&source.client(), &[("a", "1")]).await;
    standby.kill();
    standby.set("METASTORE_FOLLOW", &format!("{},{}", other.url, source.url()));
    standby.restart().await;
    assert_equal(&standby, &source.client()).await;
}

#[tokio::test]
async fn a_source_that_begins_to_require_a_user_is_reported() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let mut standby = standby_of(&site, &etcd.url, &[]).await;
    enable_auth(&etcd.client()).await;
    logged(&standby, "requires a user; give a user with the role root").await;
    standby.ready().await;
}

#[tokio::test]
async fn a_source_that_hangs_is_reported_and_followed_again() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let mut standby = standby_of(&site, &source.url(), &[]).await;
    source.pause();
    logged(&standby, "does not respond: timeout").await;
    standby.ready().await;
    source.resume();
    write(&source.client(), &[("a", "1")]).await;
    assert_equal(&standby, &source.client()).await;
    shows(&standby, "metastore_standby_lag_seconds", 0).await;
}

#[tokio::test]
async fn an_empty_member_that_is_to_follow_creates_no_cluster() {
    let mut core = Core::launch(&[("METASTORE_FOLLOW", "http://127.0.0.1:1")]);
    assert_eq!(core.settled().await.and_then(|it| it.code()), Some(65));
    assert!(core.output().contains(NEW_COPY), "{}", core.output());
}

#[tokio::test]
async fn a_full_standby_pauses_and_goes_on_with_a_larger_quota() {
    const QUOTA: &str = "METASTORE_QUOTA_BACKEND_BYTES";
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let mut full = standby_of(&site, &source.url(), &[(QUOTA, "1MiB")]).await;
    reaches(&full, source.client().set("fits", vec![b'v'; 600_000]).await).await;
    source.client().set("does not fit", vec![b'v'; 600_000]).await;
    source.client().set("later", "").await;
    logged(&full, "following is paused by the standby's alarm NOSPACE").await;
    let sidecar = Sidecar::start(&full, &[]).await;
    let page = eventually("the page shows the alarm", LIMIT, async || {
        Some(sidecar.probe("/").await.body).filter(|it| it.contains("alarm disarm"))
    })
    .await;
    assert!(page.contains("has paused following") && !page.contains("etcdctl compact"), "{page}");
    full.stop().await;

    let variables = [("METASTORE_FOLLOW", &*source.url()), (QUOTA, "16MiB")];
    let mut standby = Core::launch_on(full.data(), &variables);
    standby.ready().await;
    standby.client().alarms(AlarmAction::Deactivate, AlarmType::Nospace).await;
    assert_equal(&standby, &source.client()).await;
}
