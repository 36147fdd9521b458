//! This version gives the responses that each release has given, and goes on from there.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{delete_everything, everything};
use metastore_tests::cluster::{Members, launch, launch_on, list};
use metastore_tests::member::Core;
use pb::alarm_request::AlarmAction;

use crate::kept::{Release, reserve_peers, with_host_names};
use crate::responses::{ask, assert_responses, observe};
use crate::workload::{alarm, round};

async fn opened(release: &Release, data: &std::path::Path) -> Core {
    eprintln!("{release:?}");
    let mut core = Core::launch_on(data, &[]);
    core.ready().await;
    assert_responses(&core, &release.responses("single")).await;
    core
}

/// Changes old keys, and ends an old lease with its key.
async fn write_more(client: &Client) {
    alarm(client, AlarmAction::Deactivate).await;
    round(client, 6).await;
    assert!(client.get("leased/1").await.is_some());
    client.revoke(pb::LeaseRevokeRequest { id: 1 }).await.unwrap();
    assert_eq!(client.get("leased/1").await, None);
}

#[tokio::test]
async fn a_killed_member_of_each_release_opens_and_takes_writes() {
    for release in Release::all_with("single") {
        let data = release.unpacked("single");
        let mut core = opened(&release, data.path()).await;
        write_more(&core.client()).await;
        let responses = ask(&core).await;
        core.kill();
        core.restart().await;
        assert_responses(&core, &responses).await;
    }
}

#[tokio::test]
async fn writes_that_were_only_in_the_log_of_a_release_are_applied() {
    for release in Release::all_with("replay") {
        let data = release.unpacked("replay");
        let core = opened(&release, data.path()).await;
        let replayed = observe(&core).await.process.unwrap().progress_total;
        assert!(replayed > 20, "only {replayed} entries were replayed");
    }
}

#[tokio::test]
async fn all_that_a_release_has_written_can_be_deleted_and_compacted() {
    for release in Release::all_with("single") {
        let data = release.unpacked("single");
        let mut core = Core::launch_on(data.path(), &[]);
        core.ready().await;
        let client = core.client();
        let live = client.range(everything()).await.unwrap().kvs;
        let request = pb::DeleteRangeRequest { prev_kv: true, ..delete_everything() };
        assert!(client.delete(request).await.unwrap().prev_kvs == live, "{release:?}");
        client.wipe().await;
        let observed = observe(&core).await;
        assert_eq!((observed.history.unwrap().keys, observed.disk.unwrap().logical_bytes), (0, 0));
    }
}

/// Starts a member on `data`, and adds a second voter.
pub(crate) async fn with_second_member(data: &std::path::Path) -> Members {
    let list = list(2);
    let first = launch_on(data, &list[..1], 0, &[]);
    let mut members = Members { list, cores: vec![first] };
    members.ready().await;
    let client = members.client(0);
    let urls = members.urls();
    alarm(&client, AlarmAction::Deactivate).await;
    let id = client.status(pb::StatusRequest {}).await.unwrap().leader;
    let moved = pb::MemberUpdateRequest { id, peer_ur_ls: urls[..1].into() };
    client.member_update(moved).await.unwrap();
    let added = pb::MemberAddRequest { peer_ur_ls: urls[1..].into(), is_learner: false };
    client.member_add(added).await.unwrap();
    members.cores.push(launch(&members.list, 1, &[]));
    members.ready().await;
    members.all_vote().await;
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_each_release_gives_its_data_to_a_second_member() {
    for release in Release::all_with("replay") {
        let data = release.unpacked("replay");
        let members = with_second_member(data.path()).await;
        write_more(&members.client(1)).await;
        members.assert_same_history().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_killed_members_of_each_release_open_and_take_writes() {
    let (list, _lock) = reserve_peers();
    for release in Release::all_with("three") {
        eprintln!("{release:?}");
        let data = release.unpacked("three");
        let has_names = release.responses("three").contains("//localhost:");
        let list = if has_names { with_host_names(&list) } else { list.clone() };
        let launch = |index| launch_on(&data.path().join(format!("m{index}")), &list, index, &[]);
        let mut members = Members { cores: (0..3).map(launch).collect(), list };
        members.ready().await;
        for core in &members.cores {
            assert_responses(core, &release.responses("three")).await;
        }
        write_more(&members.client(0)).await;
        members.assert_same_history().await;
    }
}
