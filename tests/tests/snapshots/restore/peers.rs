//! The data of one etcd member does not become a cluster beside its peers by accident.

use std::fs;
use std::path::{Path, PathBuf};

use metastore_tests::client::Client;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, launch, launch_on, list};
use metastore_tests::etcd::site::{Ended, MOVE, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, free_port, sidecar_binary};

const FORCE: [(&str, &str); 1] = [("METASTORE_FORCE_NEW_CLUSTER", "true")];
const ALONE: &str = "one of 3 members of etcd, and this setting names no other member";

/// The directory of a stopped member of a real cluster that has the key `a`. The cluster's
/// snapshot is `saved.db`.
async fn member_of(site: &Site, count: usize) -> PathBuf {
    let peers = list(count);
    let mut processes = Vec::new();
    let urls: Vec<_> = peers.iter().map(|_| format!("http://127.0.0.1:{}", free_port())).collect();
    for (pair, url) in peers.iter().zip(&urls) {
        let (name, peer_url) = pair.split_once('=').unwrap();
        let flags = [
            format!("--name={name}"),
            format!("--initial-cluster={}", peers.join(",")),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--listen-client-urls={url}"),
            format!("--advertise-client-urls={url}"),
        ];
        processes.push(site.programs.launch_with(&site.path(name), flags));
    }
    let client = Client::new(&urls[0]);
    eventually("etcd accepts a write", LIMIT, async || client.put(put("a", "1")).await.ok()).await;
    site.programs.save(&urls[0], "", &site.path("saved.db")).await;
    processes[0].stop().await;
    site.path("m0")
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
    let validate = ["validate", "--data-dir", text(&data)];
    site.core(&validate).await.assert(64, "start once with --force-new-cluster=true");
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
    let database = member.join("member/snap/db");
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
