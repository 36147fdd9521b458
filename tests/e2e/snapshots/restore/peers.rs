//! The data of one etcd member does not become a cluster beside its peers by accident.

use std::fs;
use std::path::{Path, PathBuf};

use metastore_tests::client::Client;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, launch, launch_on, list};
use metastore_tests::etcd::programs::{build, run};
use metastore_tests::etcd::site::{Ended, MOVE, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, free_port, sidecar_binary};

const FORCE: [(&str, &str); 1] = [("METASTORE_FORCE_NEW_CLUSTER", "true")];
const ALONE: &str = "one of 3 members of etcd, and this setting names no other member";

/// A real cluster that has the key `a`, and the client URLs of its members.
async fn etcd_cluster(site: &Site, count: usize) -> (Vec<Process>, Vec<String>) {
    let peers = list(count);
    let urls: Vec<_> = peers.iter().map(|_| format!("http://127.0.0.1:{}", free_port())).collect();
    let flags = "--strict-reconfig-check=false";
    let processes = (0..count).map(|at| site.launch_member(&peers, at, &urls[at], flags)).collect();
    let client = Client::new(&urls[0]);
    eventually("etcd accepts a write", LIMIT, async || client.put(put("a", "1")).await.ok()).await;
    (processes, urls)
}

/// The directory of a stopped member of such a cluster. The cluster's snapshot is `saved.db`.
async fn member_of(site: &Site, count: usize) -> PathBuf {
    let (mut processes, urls) = etcd_cluster(site, count).await;
    site.programs.save(&urls[0], "", &site.path("saved.db")).await;
    processes[0].stop().await;
    site.path("m0")
}

async fn etcdctl(url: &str, line: &str) -> String {
    let mut words = vec!["--endpoints", url, "--command-timeout=60s", "--dial-timeout=60s"];
    words.extend(line.split(' '));
    let words: Vec<_> = words.iter().map(|it| it as _).collect();
    run(&build("etcd").unwrap().join("etcdctl"), &words).await
}

async fn restored(site: &Site, source: &Path, name: &str, more: &[&str]) -> PathBuf {
    let data = site.path(name);
    site.restore(source, &data, &[MOVE, more].concat()).await.assert(0, "restored");
    data
}

async fn assert_refused(mut core: Core, reason: &str) {
    assert_eq!(core.settled().await.and_then(|it| it.code()), Some(64), "{}", core.output());
    assert!(core.output().contains(reason), "{}", core.output());
}

async fn assert_serves(data: &Path, variables: &[(&str, &str)]) {
    let mut core = Core::launch_on(data, variables);
    core.ready().await;
    assert_eq!(core.client().value("a").await, "1");
}

#[tokio::test]
async fn a_first_start_without_the_peers_is_refused_and_one_with_them_forms_the_cluster() {
    let Some(site) = Site::new() else { return };
    let data = member_of(&site, 3).await;
    let old = data.join("member.old");
    fs::rename(data.join("member"), &old).unwrap();
    site.restore(&old, &data, MOVE).await.assert(0, "etcd had 3 members. Stop all of them first");

    // The first node of kubeadm lists only itself.
    let list = list(3);
    assert_refused(launch_on(&data, &list[..1], 0, &[]), ALONE).await;
    assert_refused(Core::launch_on(&data, &[]), ALONE).await;
    let by_dns = ["--data-dir", text(&data), "--discovery-srv", "example.test"];
    let by_dns = site.core(&[&["validate"], &by_dns[..]].concat()).await;
    by_dns.assert(64, "replace this setting with --initial-cluster");
    let validate = ["validate", "--data-dir", text(&data)];
    site.core(&validate).await.assert(64, "set --force-new-cluster to true for one start");
    let sidecar = Process::start_with(&sidecar_binary(), &validate, &site.path("output"), &[]);
    Ended::of(sidecar).await.assert(64, ALONE);
    site.core(&[&validate[..], &["--force-new-cluster"]].concat()).await.assert(0, "0 errors");

    let cores = vec![launch_on(&data, &list, 0, &[]), launch(&list, 1, &[]), launch(&list, 2, &[])];
    let mut members = Members { list, cores };
    members.ready().await;
    members.all_vote().await;
    assert_eq!(members.client(2).value("a").await, "1");
}

#[tokio::test]
async fn every_way_from_the_directory_requires_the_request_once() {
    let Some(site) = Site::new() else { return };
    let member = member_of(&site, 3).await;
    let elsewhere = restored(&site, &member, "elsewhere", &[]).await;
    let twice = restored(&site, &elsewhere, "twice", &[]).await;
    let database = site.path("copy.db");
    fs::copy(member.join("member/snap/db"), &database).unwrap();
    let of_file = restored(&site, &database, "of-file", &["--skip-hash-check"]).await;
    for data in [elsewhere, twice, of_file] {
        assert_refused(Core::launch_on(&data, &[]), ALONE).await;
        assert_serves(&data, &FORCE).await;
        assert_serves(&data, &[]).await;
    }
}

#[tokio::test]
async fn snapshots_started_directories_and_older_restores_start_alone() {
    let Some(site) = Site::new() else { return };
    let member = member_of(&site, 3).await;
    assert_serves(&restored(&site, &site.path("saved.db"), "of-snapshot", &[]).await, &[]).await;

    let older = restored(&site, &member, "older", &[]).await;
    // Older releases leave this file empty.
    fs::write(older.join("state/RESTORED"), "").unwrap();
    assert_serves(&older, &[]).await;

    let started = restored(&site, &member, "started", &[]).await;
    assert_serves(&started, &FORCE).await;
    assert_serves(&restored(&site, &started, "of-own", &[]).await, &[]).await;
}

#[tokio::test]
async fn a_list_that_leaves_etcd_a_quorum_is_refused() {
    let Some(site) = Site::new() else { return };
    let data = restored(&site, &member_of(&site, 5).await, "data", &[]).await;
    let reason = "one of 5 members of etcd, and this setting names only 2";
    assert_refused(launch_on(&data, &list(2), 0, &[]), reason).await;
}

#[tokio::test]
async fn a_removed_member_still_has_a_peer() {
    let Some(site) = Site::new() else { return };
    let (mut processes, urls) = etcd_cluster(&site, 2).await;
    let listed = etcdctl(&urls[1], "member list").await;
    let (id, _) = listed.lines().find(|it| it.contains(", m0, ")).unwrap().split_once(',').unwrap();
    etcdctl(&urls[1], &format!("member remove {id}")).await;
    processes[0].ended().await;
    let data = restored(&site, &site.path("m0"), "data", &[]).await;
    assert_refused(Core::launch_on(&data, &[]), "one of 2 members of etcd").await;
}

#[tokio::test]
async fn a_peer_that_only_the_log_has_counts() {
    let Some(site) = Site::new() else { return };
    let database = site.path("etcd/member/snap/db");
    site.etcd().await.process.stop().await;
    let before = fs::read(&database).unwrap();
    let mut etcd = site.etcd().await;
    etcdctl(&etcd.url, "member add other --learner --peer-urls=http://127.0.0.1:1").await;
    etcd.process.stop().await;
    // As after a crash before etcd has written its database.
    fs::write(&database, before).unwrap();
    let data = restored(&site, &site.path("etcd"), "data", &[]).await;
    assert_refused(Core::launch_on(&data, &[]), "one of 2 members of etcd").await;
}

/// etcdctl 3.4 leaves the snapshot's members in the database.
#[tokio::test]
async fn a_single_etcd_3_4_that_was_restored_from_a_cluster_has_no_peers() {
    let Some(site) = Site::of("etcd-3.4") else { return };
    member_of(&site, 3).await;
    let old_etcdctl = build("etcd-3.4").unwrap().join("etcdctl");
    let directory = site.path("etcd");
    let saved = site.path("saved.db");
    run(&old_etcdctl, &[&"snapshot", &"restore", &saved, &"--data-dir", &directory]).await;
    let mut etcd = site.etcd().await;
    etcd.client().set("b", "2").await;
    etcd.process.stop().await;
    assert_serves(&restored(&site, &directory, "alone", &[]).await, &[]).await;

    let mut etcd = site.etcd().await;
    etcdctl(&etcd.url, "member add other --learner --peer-urls=http://127.0.0.1:1").await;
    // With it, the database includes the change of the members.
    etcd.client().set("b", "3").await;
    etcd.process.stop().await;
    let data = restored(&site, &directory, "with-peer", &[]).await;
    assert_refused(Core::launch_on(&data, &[]), "one of 2 members of etcd").await;
}
