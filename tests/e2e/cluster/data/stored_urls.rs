//! Members without a configured peer URL, which take it from their data directory, and copies
//! whose peer URL is that of their original.

use std::fs;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, launch, launch_on, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, copy_directory, free_port};
use metastore_tests::operator::{id_of, kill_and_remove, logged, mark_for_snapshot};
use tokio::time::timeout;

use crate::harness::preload::Preload;

const INSTALLED: &str = "has installed a snapshot";
const CONNECTED: &str = "connected to another member";
const UNCONFIRMED: &str = "has no configured peer URL and may be a copy";

async fn without_peer_urls() -> Members {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("kept", "1").await;
    members.cores.iter_mut().for_each(|core| core.unset("METASTORE_INITIAL_CLUSTER"));
    members
}

/// Three members with host names, each at an address of its own and with its own name server.
async fn with_names() -> (Members, [Preload; 3]) {
    let sites = [(); 3].map(|()| Preload::new());
    let port = free_port();
    let list: Vec<_> = (0..3).map(|at| format!("m{at}=http://m{at}.pods.test:{port}")).collect();
    let mut cores = Vec::new();
    for (index, site) in sites.iter().enumerate() {
        for at in 0..3 {
            fs::write(site.file(&format!("m{at}.pods.test")), format!("127.0.32.{}", at + 1))
                .unwrap();
        }
        let listen = format!("http://127.0.32.{}:{port}", index + 1);
        cores.push(launch(&list, index, &site.with(&[("METASTORE_LISTEN_PEER_URLS", &listen)])));
    }
    let mut members = Members { list, cores };
    members.ready().await;
    (members, sites)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_without_configured_urls_restart_together_and_fetch_snapshots() {
    let mut members = without_peer_urls().await;
    members.cores.iter_mut().for_each(Core::kill);
    members.cores.iter_mut().for_each(Core::launch_again);
    members.ready().await;
    for (index, marker) in ["DIFFERS", "DAMAGED"].into_iter().enumerate() {
        members.cores[index].kill();
        mark_for_snapshot(members.cores[index].data(), marker);
        members.cores[index].restart().await;
        logged(&members.cores[index], INSTALLED).await;
        assert_eq!(members.client(index).value("kept").await, "1");
    }
}

/// An original that has stopped is not connected, so the others would accept its copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_without_a_configured_url_neither_connects_nor_fetches_a_snapshot() {
    let mut members = without_peer_urls().await;
    members.cores[0].kill();
    let listen = format!("http://127.0.0.1:{}", free_port());
    let settings = [("METASTORE_NAME", "m0"), ("METASTORE_LISTEN_PEER_URLS", &listen)];
    for marker in [None, Some("DAMAGED"), Some("DIFFERS")] {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        copy_directory(members.cores[0].data(), &data);
        if let Some(marker) = marker {
            mark_for_snapshot(&data, marker);
        }
        let copy = Core::launch_on(&data, &settings);
        logged(&copy, UNCONFIRMED).await;
        let output = copy.output();
        assert!(
            !output.contains(CONNECTED) && !output.contains("snapshot is verified"),
            "{output}"
        );
    }
}

/// The copy would name the URL of its original, which the other copies would then dial.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_without_a_configured_url_refuses_the_other_copies() {
    let mut members = without_peer_urls().await;
    members.cores.iter_mut().for_each(Core::kill);
    members.list = list(3);
    let listen = members.urls().remove(0);
    members.cores[0].set("METASTORE_LISTEN_PEER_URLS", &listen);
    members.cores[1].set("METASTORE_INITIAL_CLUSTER", &members.list.join(","));
    members.cores[..2].iter_mut().for_each(Core::launch_again);
    logged(&members.cores[1], UNCONFIRMED).await;
}

/// As behind a NAT, or with a line for the host's own name in `/etc/hosts`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_cannot_reach_their_own_stored_url_restart_together() {
    let (mut members, sites) = with_names().await;
    for (index, core) in members.cores.iter_mut().enumerate() {
        fs::write(sites[index].file(&format!("m{index}.pods.test")), "127.0.1.1").unwrap();
        core.kill();
        core.unset("METASTORE_INITIAL_CLUSTER");
    }
    members.cores[..2].iter_mut().for_each(Core::launch_again);
    members.cores[0].ready().await;
    members.cores[2].launch_again();
    members.ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_configured_url_moves_while_it_is_stopped() {
    let mut members = without_peer_urls().await;
    let leader = members.leader().await;
    let moved = (leader + 1) % 3;
    let url = format!("http://127.0.0.1:{}", free_port());
    let id = id_of(&members.cores[moved]).await;
    members.cores[moved].kill();
    let update = pb::MemberUpdateRequest { id, peer_ur_ls: vec![url.clone()] };
    members.client(leader).member_update(update).await.unwrap();
    let core = &mut members.cores[moved];
    core.set("METASTORE_LISTEN_PEER_URLS", &url);
    core.restart().await;
    core.kill();
    mark_for_snapshot(core.data(), "DIFFERS");
    core.restart().await;
    logged(core, INSTALLED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_configured_url_exits_if_it_was_removed_while_stopped() {
    let mut members = without_peer_urls().await;
    let leader = members.leader().await;
    let client = members.client(leader);
    let core = &mut members.cores[(leader + 1) % 3];
    kill_and_remove(core, &client).await;
    core.launch_again();
    assert_eq!(core.process().ended().await.code(), Some(65));
    assert!(core.output().contains("this member was removed from the cluster"));
}

/// A cloned machine has the settings and the name servers of its original.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_originals_do_not_call_back_a_copy_with_unchanged_settings() {
    let (mut members, sites) = with_names().await;
    let directory = tempfile::tempdir().unwrap();
    members.cores[1].kill();
    copy_directory(members.cores[1].data(), &directory.path().join("data"));
    members.cores[1].restart().await;
    members.leader().await;
    members.cores[2].kill();
    let write = async || members.client(0).put(put("acknowledged", "1")).await.ok();
    eventually("two members take a put", LIMIT, write).await;
    members.cores[..2].iter_mut().for_each(Core::kill);
    members.cores[2].launch_again();

    let listen = format!("http://127.0.32.9:{}", members.list[1].rsplit(':').next().unwrap());
    let settings = sites[1].with(&[("METASTORE_LISTEN_PEER_URLS", &listen)]);
    let copy = launch_on(&directory.path().join("data"), &members.list, 1, &settings);
    logged(&copy, "ready to serve client requests").await;
    let write = timeout(Duration::from_secs(3), copy.client().put(put("of the copy", ""))).await;
    assert!(!matches!(write, Ok(Ok(_))), "the copy has completed a quorum");
    assert!(!copy.output().contains(CONNECTED), "the copy's packets are accepted");
    drop(copy);

    members.cores[..2].iter_mut().for_each(Core::launch_again);
    members.ready().await;
    assert_eq!(members.client(2).value("acknowledged").await, "1");
}

/// Release 2624985 recorded no URL for a member that began alone, until its next start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_recorded_url_fetches_snapshots_if_it_is_listed_at_its_url() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("kept", "1").await;
    for (index, marker) in ["DIFFERS", "DAMAGED"].into_iter().enumerate() {
        let core = &mut members.cores[index];
        assert!(core.stop().await.success());
        let path = core.data().join("VOLUME");
        let mut record: serde_json::Value =
            serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        record["advertised"] = serde_json::json!([]);
        fs::write(path, record.to_string()).unwrap();
        mark_for_snapshot(core.data(), marker);
        core.set("METASTORE_INITIAL_CLUSTER", &members.list[index]);
        core.restart().await;
        logged(core, INSTALLED).await;
        assert_eq!(core.client().value("kept").await, "1");
    }
}
