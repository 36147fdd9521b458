//! A member's id belongs to the directory that has all that this id has acknowledged.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::numbered;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, list};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::operator::{
    add_voter, announce, first_of, id_of, launch_next, logged, lose_volume, make_leader,
};
use tokio::time::{sleep, timeout};

use crate::harness::fake_member::Directory;

/// How long the empty directory asks after each start. The replay takes a part of that.
const REPLAY: Duration = Duration::from_millis(700);

/// The first member has flushed its store when it sent a snapshot to the second one, which had not
/// started then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_replays_its_log_gives_no_old_id_away() {
    let mut members = first_of(list(3), &[]).await;
    announce(&members, false).await;
    launch_next(&mut members);
    members.ready().await;
    make_leader(&members, 1).await;
    add_voter(&mut members).await;
    for number in 0..16 {
        members.client(1).set(numbered("large", number), vec![b'x'; 1 << 20]).await;
    }
    members.client(0).revision().await;
    members.cores[0].kill();
    members.client(1).set("acknowledged", "1").await;
    members.cores[2].kill();
    lose_volume(&mut members.cores[1]);

    let urls = members.urls();
    let empty = Directory::at(&urls[1], 7);
    for _ in 0..8 {
        members.cores[0].launch_again();
        let asking = async {
            loop {
                if let Ok(Ok(id)) = timeout(Duration::from_millis(20), empty.join(&urls[0])).await {
                    panic!("an empty directory gets the id {id:x} without a leader");
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        let replayed = logged(&members.cores[0], "no connection to another member");
        let replayed = async {
            replayed.await;
            sleep(REPLAY).await;
        };
        tokio::select! { () = asking => {}, () = replayed => {} }
        members.cores[0].kill();
    }
    drop(empty);
    members.cores.iter_mut().for_each(|core| core.launch_again());
    members.ready().await;
    assert_eq!(members.client(0).value("acknowledged").await, "1");
}

/// Its file `VOLUME` says that it is one of the first members, and what their ids are.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_has_lost_only_its_data_joins_with_a_new_id() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("kept", "1").await;
    let index = (members.leader().await + 1) % 3;
    let core = &mut members.cores[index];
    let before = id_of(core).await;
    core.kill();
    std::fs::remove_file(core.data().join("IDENTITY")).unwrap();
    for part in ["log", "state"] {
        std::fs::remove_dir_all(core.data().join(part)).unwrap();
    }
    // The check of all blocks leaves this behind.
    std::fs::create_dir_all(core.data().join("checkpoint")).unwrap();
    core.restart().await;
    assert_ne!(id_of(core).await, before);
    assert_eq!(core.client().value("kept").await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_log_or_its_identity_does_not_start() {
    let mut members = Members::start(3, &[]).await;
    let core = &mut members.cores[0];
    let id = id_of(core).await;
    let aside = tempfile::tempdir().unwrap();
    core.kill();
    for part in ["log", "IDENTITY"] {
        std::fs::rename(core.data().join(part), aside.path().join(part)).unwrap();
        core.launch_again();
        assert_eq!(core.process().ended().await.code(), Some(65), "without {part}");
        std::fs::rename(aside.path().join(part), core.data().join(part)).unwrap();
    }
    // This file has nothing that the member has acknowledged.
    std::fs::remove_file(core.data().join("VOLUME")).unwrap();
    core.restart().await;
    assert_eq!(id_of(core).await, id);
}

/// `count` members, one more that is announced as a voter, and one of the first that has died
/// since.
async fn announced_and_one_dead(count: usize) -> Members {
    let mut members = Members::start(count, &[]).await;
    members.list.extend(list(count + 1).pop());
    members.client(0).set("kept", "1").await;
    announce(&members, false).await;
    members.cores[count - 1].kill();
    eventually("there is no leader", LIMIT, async || {
        let status = members.client(0).status(pb::StatusRequest {}).await.ok()?;
        (status.leader == 0).then_some(())
    })
    .await;
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_announced_voter_starts_without_a_quorum_if_it_makes_one() {
    let mut members = announced_and_one_dead(3).await;
    launch_next(&mut members);
    members.cores[3].ready().await;
    members.client(0).set("by three of four", "1").await;
    assert_eq!(members.client(3).value("kept").await, "1");
}

/// The dead member and an earlier directory of the new one may have been a majority, and have
/// acknowledged writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_third_of_three_voters_waits_for_a_leader() {
    let mut members = announced_and_one_dead(2).await;
    launch_next(&mut members);
    logged(&members.cores[2], "no leader").await;
    let has_no_data = async || !members.cores[2].data().join("IDENTITY").exists();
    throughout("it waits", Duration::from_secs(1), has_no_data).await;
    members.cores[1].launch_again();
    members.ready().await;
    members.client(2).put(put("by all three", "1")).await.unwrap();
}
