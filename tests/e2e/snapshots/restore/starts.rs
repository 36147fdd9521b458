//! A cluster begins with one restored directory.

use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, launch, launch_on, list};
use metastore_tests::etcd::site::{MOVE, Site};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

async fn says(core: &Core, text: &str) {
    eventually(text, LIMIT, async || core.output().contains(text).then_some(())).await;
}

#[tokio::test]
async fn three_members_begin_with_one_restored_directory() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(500, 100).await;
    let data = site.path("data");
    let list = list(3);
    site.restore(&file, &data, MOVE).await.assert(0, "restored");
    // The empty members come first, and the restored one is not the first of the list.
    let mut cores = vec![launch(&list, 0, &[]), launch(&list, 2, &[])];
    says(&cores[0], "no response yet from m1").await;
    cores.insert(1, launch_on(&data, &list, 1, &[]));
    let mut members = Members { list, cores };
    members.ready().await;
    members.all_vote().await;
    members.assert_have("k", 500).await;

    members.cores[1].kill();
    let client = members.client(0);
    let write = async || client.put(put("later", "1")).await.ok();
    eventually("the joined members commit alone", LIMIT, write).await;
    members.cores[1].restart().await;
    members.all_vote().await;
    members.assert_same_history().await;
}

/// The recovery would remove the members that the first start announces.
#[tokio::test]
async fn a_forgotten_forced_recovery_does_not_apply_to_restored_data() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(5, 10).await;
    let data = site.path("data");
    let list = list(2);
    site.restore(&file, &data, &[]).await.assert(0, "restored");
    let force = [("METASTORE_FORCE_NEW_CLUSTER", "true")];
    let cores = vec![launch_on(&data, &list, 0, &force), launch(&list, 1, &[])];
    let mut members = Members { list, cores };
    members.ready().await;
    members.all_vote().await;
    members.assert_have("k", 5).await;
}

/// That is how etcd is restored, so operators will try it.
#[tokio::test]
async fn two_restored_members_do_not_make_two_clusters() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(5, 10).await;
    let list = list(3);
    let mut cores = Vec::new();
    for index in 0..2 {
        let data = site.path(&format!("data-{index}"));
        site.restore(&file, &data, &[]).await.assert(0, "restored");
        cores.push(launch_on(&data, &list, index, &[]));
    }
    cores.push(launch(&list, 2, &[]));
    says(&cores[0], "directory: m1 is starting, or was restored too\"").await;
    says(&cores[1], "directory: m0 is starting, or was restored too\"").await;
    assert!(cores.iter().all(|core| !core.output().contains("made a new cluster")));
    cores[1].kill();
    cores[1] = launch(&list, 1, &[]);
    let mut members = Members { list, cores };
    members.ready().await;
    members.all_vote().await;
    members.assert_have("k", 5).await;
}
