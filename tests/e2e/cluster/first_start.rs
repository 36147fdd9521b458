//! Members that are told nothing but their names and the list become one cluster.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::key;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, free_port};

use metastore_tests::cluster::{LIMIT, Members, launch, launch_on, list};

#[tokio::test]
async fn members_that_start_at_any_time_are_one_cluster() {
    for delays_ms in [[0, 0, 0], [0, 400, 900]] {
        let list = list(3);
        let mut cores = Vec::new();
        for (index, delay) in delays_ms.into_iter().enumerate() {
            // This is what the test is about: the members do not start together.
            tokio::time::sleep(Duration::from_millis(delay)).await;
            cores.push(launch(&list, index, &[]));
        }
        let mut members = Members { list, cores };
        members.ready().await;
        let mut clusters = BTreeSet::new();
        for index in 0..3 {
            let client = members.client(index);
            client.set(format!("by {index}"), "1").await;
            let listed =
                client.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap();
            clusters.insert(listed.header.unwrap().cluster_id);
            assert_eq!(listed.members.len(), 3);
        }
        assert_eq!(clusters.len(), 1);
        for index in 0..3 {
            for writer in 0..3 {
                assert_eq!(members.client(index).value(format!("by {writer}")).await, "1");
            }
        }
    }
}

/// etcd's clients give up a watch that begins without a leader.
#[tokio::test]
async fn the_first_client_of_a_member_finds_a_leader() {
    let list = list(3);
    let mut cores: Vec<_> = (0..3).map(|index| launch(&list, index, &[])).collect();
    for core in &mut cores {
        core.ready().await;
        let request = core.client().led_request(key("a"));
        core.client().kv().range(request).await.unwrap();
    }
}

/// A first member crashes between the agreement and its first row, and starts again at another
/// address, with the settings of a cluster that has begun.
#[tokio::test]
async fn a_first_member_that_has_agreed_and_has_no_data_may_move() {
    let mut list = list(3);
    let dir = tempfile::tempdir().unwrap();
    // Core waits for a reader when it begins to write its data.
    let mark = dir.path().join("CREATING");
    assert!(Command::new("mkfifo").arg(&mark).status().unwrap().success());
    let mut last = launch_on(dir.path(), &list, 2, &[]);
    let cores = vec![launch(&list, 0, &[]), launch(&list, 1, &[])];
    let mut members = Members { list: list.clone(), cores };
    members.ready().await;
    last.kill();
    std::fs::remove_file(&mark).unwrap();
    list[2] = format!("m2=http://127.0.0.1:{}", free_port());
    last.set("METASTORE_INITIAL_CLUSTER", &list.join(","));
    last.set("METASTORE_INITIAL_CLUSTER_STATE", "existing");
    last.launch_again();
    members.cores.push(last);
    members.ready().await;
    members.client(2).set("a", "1").await;
}

/// `localhost` is another member for each host. A member must not take itself for two.
#[tokio::test]
async fn a_url_that_leads_back_to_a_member_begins_no_cluster() {
    let mut list = list(2);
    list.push(list[0].replace("m0=http://127.0.0.1", "m2=http://localhost"));
    let cores = [launch(&list, 0, &[]), launch(&list, 1, &[])];
    for core in &cores {
        eventually("it names both", LIMIT, async || {
            core.output().contains("the URLs of m0 and m2 lead to the same member").then_some(())
        })
        .await;
        assert!(!core.data().join("IDENTITY").exists());
    }
}

/// As in etcd, a member that has data needs no list.
#[tokio::test]
async fn members_with_data_start_without_the_list() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("a", "1").await;
    for core in &mut members.cores {
        core.kill();
        core.set("METASTORE_INITIAL_CLUSTER", "");
    }
    members.cores.iter_mut().for_each(Core::launch_again);
    members.ready().await;
    for index in 0..3 {
        assert_eq!(members.client(index).value("a").await, "1");
    }
    let listed = members.client(0).member_list(pb::MemberListRequest { linearizable: true }).await;
    for member in listed.unwrap().members {
        let pair = format!("{}={}", member.name, member.peer_ur_ls.join(","));
        assert!(members.list.contains(&pair), "{pair}");
    }
}

#[tokio::test]
async fn a_member_waits_for_the_others_and_says_so() {
    let list = list(3);
    let alone = launch(&list, 0, &[]);
    eventually("it says whom it waits for", LIMIT, async || {
        alone.output().contains("no response yet from m1, m2").then_some(())
    })
    .await;
    let sidecar = Sidecar::start(&alone, &[]).await;
    eventually("the sidecar says it, too", LIMIT, async || {
        let response = sidecar.probe("/readiness").await;
        (response.status == 503 && response.body.contains("no response yet from m1, m2"))
            .then_some(())
    })
    .await;
    let token = ("METASTORE_INITIAL_CLUSTER_TOKEN", "another");
    let _others = [launch(&list, 1, &[]), launch(&list, 2, &[token])];
    eventually("it names the member that differs", LIMIT, async || {
        alone.output().contains("m2 has another METASTORE_INITIAL_CLUSTER").then_some(())
    })
    .await;
    assert!(!alone.data().join("IDENTITY").exists(), "no cluster has begun");
}
