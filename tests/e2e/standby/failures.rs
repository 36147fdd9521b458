//! A standby that cannot or must not follow keeps its data, and serves it.

use metastore_messages::etcdserverpb::AlarmType;
use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use metastore_tests::client::Client;
use metastore_tests::client::http;
use metastore_tests::client::requests::{Operation, delete, put, txn};
use metastore_tests::cluster::{self, LIMIT};
use metastore_tests::etcd::programs::Etcd;
use metastore_tests::etcd::site::{Ended, Site};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, free_port};
use metastore_tests::operator::{enable_auth, logged};

use crate::harness::{
    OFTEN, assert_equal, cluster_id, converges, copy, hash, reaches, shows, standby_of, take_over,
};

const NEW_COPY: &str = "move their data away, and start them";

const DELETE: &str = "";

async fn write(client: &Client, pairs: &[(&str, &str)]) {
    for (key, value) in pairs {
        match *value {
            DELETE => drop(client.delete(delete(key)).await.unwrap()),
            _ => drop(client.set(key, value).await),
        }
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
async fn a_compaction_up_to_the_next_revision_stops_nothing() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let core = Core::start().await;
    for url in [etcd.url.clone(), core.url()] {
        let source = Client::new(&url);
        write(&source, &[("kept", "1"), ("a", "1")]).await;
        let mut standby = standby_of(&site, &url, &[]).await;
        for (next, beyond) in
            [(("a", "2"), 0), (("a", "3"), 1), (("b", "1"), 1), (("b", DELETE), 1)]
        {
            let own = source.revision().await;
            standby.kill();
            write(&source, &[next]).await;
            source.compact_to(own + beyond).await;
            standby.restart().await;
            converges(&standby, &source).await;
        }
    }
}

type Writes<'w> = &'w [(&'w str, &'w str)];

const ORIGINAL: Writes<'_> = &[("a", "1"), ("b", "1")];

/// A standby of an etcd with the first writes, which then follows an etcd with the same cluster id
/// and the second ones, as after a restore.
async fn after_restore(site: &Site, writes: [Writes<'_>; 2]) -> (Core, [Etcd; 2]) {
    let first = site.etcd().await;
    let second = site.programs.start(&site.path("second")).await;
    write(&first.client(), writes[0]).await;
    write(&second.client(), writes[1]).await;
    let mut standby = standby_of(site, &first.url, &[OFTEN]).await;
    standby.kill();
    standby.set("METASTORE_FOLLOW", &second.url);
    standby.restart().await;
    (standby, [first, second])
}

#[tokio::test]
async fn a_restored_source_stops_following_although_it_has_the_cluster_id() {
    let behind = [("a", "1")];
    let ahead = [("a", "1"), ("b", "other"), ("c", "1")];
    let with_same_last_write = [("z", "1"), ("b", "1"), ("z", "2")];
    let deleting = [("a", "1"), ("b", "1"), ("a", DELETE)];
    let putting = [("a", "1"), ("b", "1"), ("c", "1"), ("d", "1")];
    for writes in [
        [ORIGINAL, &behind],
        [ORIGINAL, &ahead],
        [ORIGINAL, &with_same_last_write],
        [&deleting, &putting],
    ] {
        let Some(site) = Site::new() else { return };
        let (mut standby, _etcd) = after_restore(&site, writes).await;
        assert_stops(&mut standby, "the source has another history").await;
        reaches(&standby, 1 + writes[0].len() as i64).await;
    }
}

#[tokio::test]
async fn an_empty_source_or_one_member_with_other_data_stops_nothing() {
    let Some(site) = Site::new() else { return };
    let (mut standby, [right, wrong]) = after_restore(&site, [ORIGINAL, &[]]).await;
    logged(&standby, "is empty; check its data").await;
    standby.kill();
    write(&wrong.client(), &[("other", "1")]).await;
    write(&right.client(), &[("c", "1")]).await;
    standby.set("METASTORE_FOLLOW", &format!("{},{}", wrong.url, right.url));
    standby.restart().await;
    assert_equal(&standby, &right.client()).await;
}

#[tokio::test]
async fn a_difference_in_older_data_shows_in_the_hash() {
    let Some(site) = Site::new() else { return };
    let (standby, _etcd) = after_restore(&site, [ORIGINAL, &[("a", "other"), ("b", "1")]]).await;
    shows(&standby, "metastore_standby_hashes_agree", 0).await;
    logged(&standby, NEW_COPY).await;
}

#[tokio::test]
async fn the_hashes_agree_although_etcdutl_has_bumped_the_source() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    for name in ["once", "twice"] {
        let file = site.path(&format!("{name}.db"));
        let data = site.path(name);
        write(&etcd.client(), ORIGINAL).await;
        site.programs.save(&etcd.url, "", &file).await;
        site.programs.restore_with_bump(&file, &data).await;
        etcd = site.programs.start(&data).await;
        let standby = standby_of(&site, &etcd.url, &[OFTEN]).await;
        let source = etcd.client();
        shows(&standby, "metastore_standby_hashes_agree", 1).await;
        source.compact_to(source.set("a", "2").await).await;
        converges(&standby, &source).await;
    }
    // The bump stays in the hash after a take-over, although no snapshot of metastore has it.
    let first = standby_of(&site, &etcd.url, &[]).await;
    let id = cluster_id(&etcd.client()).await;
    Ended::of(take_over(&first, &site, id)).await.assert(0, "has taken over");
    converges(&standby_of(&site, &first.url(), &[]).await, &first.client()).await;
}

#[tokio::test]
async fn a_source_without_keys_is_not_reported_as_different() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    write(&etcd.client(), &[("a", "1"), ("a", DELETE)]).await;
    etcd.client().compact_to(3).await;
    let standby = standby_of(&site, &etcd.url, &[OFTEN]).await;
    eventually("the third comparison has begun", LIMIT, async || {
        let metrics =
            http::get(etcd.url.trim_start_matches("http://"), "/metrics").await.ok()?.body;
        let count = metrics
            .lines()
            .find_map(|it| it.strip_prefix("etcd_mvcc_hash_rev_duration_seconds_count "));
        count?.parse::<u32>().ok().filter(|it| *it >= 3)
    })
    .await;
    assert!(!standby.output().contains("hash differs"), "{}", standby.output());
}

#[tokio::test]
async fn a_revision_that_is_too_large_is_reported_and_copied_with_a_higher_limit() {
    const LIMIT_BYTES: (&str, &str) = ("METASTORE_MAX_REQUEST_BYTES", "20000000");
    let Some(site) = Site::new() else { return };
    let mut source = Core::launch(&[LIMIT_BYTES]);
    source.ready().await;
    let mut standby = standby_of(&site, &source.url(), &[]).await;
    standby.kill();
    standby.set("METASTORE_FOLLOW", &format!("{},http://127.0.0.1:{}", source.url(), free_port()));
    standby.restart().await;
    let puts = (0..18).map(|it| put(it.to_string(), vec![b'v'; 1 << 20]).op());
    source.client().txn(txn(puts)).await.unwrap();
    logged(&standby, "set METASTORE_MAX_REQUEST_BYTES to the source's limit").await;
    standby.kill();
    standby.set(LIMIT_BYTES.0, LIMIT_BYTES.1);
    standby.restart().await;
    reaches(&standby, 2).await;
}

#[tokio::test]
async fn a_leader_that_cannot_reach_the_source_transfers_the_leadership() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let list = cluster::list(2);
    let url = source.url();
    let mut cores = [
        cluster::launch_on(&copy(&site, &url, &[]).await, &list, 0, &[]),
        cluster::launch(&list, 1, &[("METASTORE_FOLLOW", &url)]),
    ];
    cores[1].ready().await;
    reaches(&cores[0], source.client().set("a", "1").await).await;
    logged(&cores[0], "cannot reach the source, and transfers the leadership").await;
}

#[tokio::test]
async fn a_wrong_url_is_reported_and_following_resumes_with_the_right_one() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let other = site.etcd().await;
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
    let standby = standby_of(&site, &etcd.url, &[]).await;
    enable_auth(&etcd.client()).await;
    logged(&standby, "requires a user; give a user with the role root").await;
    logged(&standby, "so it serves no data").await;
    assert_eq!(http::get(&standby.address(), "/livez").await.unwrap().status, 200);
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

const QUOTA: &str = "METASTORE_QUOTA_BACKEND_BYTES";

async fn full_standby_of(site: &Site, source: &Core) -> Core {
    let full = standby_of(site, &source.url(), &[(QUOTA, "1MiB")]).await;
    reaches(&full, source.client().set("fits", vec![b'v'; 600_000]).await).await;
    source.client().set("does not fit", vec![b'v'; 600_000]).await;
    source.client().set("later", "").await;
    logged(&full, "following is paused by the standby's alarm NOSPACE").await;
    full
}

#[tokio::test]
async fn a_full_standby_notices_that_the_source_has_compacted() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let mut full = full_standby_of(&site, &source).await;
    source.client().compact_to(source.client().revision().await).await;
    assert_stops(&mut full, "the source has compacted").await;
}

#[tokio::test]
async fn a_full_standby_pauses_and_goes_on_with_a_larger_quota() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let mut full = full_standby_of(&site, &source).await;
    let sidecar = Sidecar::start(&full, &[]).await;
    let page = eventually("the page shows the alarm", LIMIT, async || {
        Some(sidecar.probe("/").await.body).filter(|it| it.contains("alarm disarm"))
    })
    .await;
    assert!(page.contains("has paused following") && !page.contains("etcdctl compact"), "{page}");
    full.stop().await;

    full.set(QUOTA, "16MiB");
    full.restart().await;
    full.client().alarms(AlarmAction::Deactivate, AlarmType::Nospace).await;
    assert_equal(&full, &source.client()).await;
}

#[tokio::test]
async fn a_standby_copies_beyond_a_prefix_quota_and_refuses_an_undo() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let quota = [("METASTORE_PREFIX_QUOTAS", "/q/=1keys"), ("METASTORE_USAGE_PUBLIC_DEPTH", "1")];
    let standby = standby_of(&site, &source.url(), &quota).await;
    logged(&standby, "the prefix of a quota is measured").await;
    for key in ["/q/a", "/q/b", "/q/c"] {
        reaches(&standby, source.client().set(key, "v").await).await;
    }
    let used = r#"metastore_prefix_quota_used_keys{prefix="/q/",trial="false"}"#;
    assert_eq!(standby.metric(used).await, Some(3));
    let mut undo = standby.command(&["undo", "/q/", "--to-revision", "2", "--delete", "--apply"]);
    assert_eq!(undo.ended().await.code(), Some(69));
    assert!(undo.output().contains("run the command at its source"), "{}", undo.output());
}
