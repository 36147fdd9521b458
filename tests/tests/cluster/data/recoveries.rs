//! What was acknowledged about members outlives a crash, and a forced recovery works each time that
//! it is needed.

use metastore_proto::etcdserverpb as pb;
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

use crate::harness::operator::{
    add_voter, announce, id_of, launch_next, listed, logged, lose_volume, make_leader,
};

const FORCE: &str = "METASTORE_FORCE_NEW_CLUSTER";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_survivor_of_two_members_leads_after_a_crash() {
    let mut members = Members::start(2, &[]).await;
    make_leader(&members, 0).await;
    let id = id_of(&members.cores[1]).await;
    members.client(0).member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    lose_volume(&mut members.cores[1]);
    members.cores[0].kill();
    members.cores[0].restart().await;
    members.client(0).set("alone", "1").await;
    assert_eq!(listed(&members.cores[0]).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_outlives_a_crash_of_all_members() {
    let mut members = Members::start(3, &[]).await;
    members.list.extend(list(4).pop());
    let id = announce(&members, true).await;
    launch_next(&mut members);
    logged(&members.cores[3], "ready to serve client requests").await;
    let promote =
        async || members.client(0).member_promote(pb::MemberPromoteRequest { id }).await.ok();
    eventually("it can be promoted", LIMIT, promote).await;
    members.cores.iter_mut().for_each(Core::kill);
    members.cores[0].launch_again();
    assert!(listed(&members.cores[0]).await.iter().all(|member| !member.is_learner));
}

/// Three members of which the first one is left. `force` sets the variable there.
async fn recovered_once(more: &[(&str, &str)], force: impl FnOnce(&mut Core)) -> Members {
    let list = list(3);
    let start = |index| launch(&list, index, if index == 0 { more } else { &[] });
    let mut members = Members { cores: (0..3).map(start).collect(), list };
    members.ready().await;
    members.client(0).set("kept", "1").await;
    lose_majority(&mut members);
    force(&mut members.cores[0]);
    members.cores[0].restart().await;
    members
}

async fn grow_to_three(members: &mut Members) {
    add_voter(members).await;
    add_voter(members).await;
}

fn lose_majority(members: &mut Members) {
    members.cores.iter_mut().for_each(Core::kill);
    members.cores.truncate(1);
}

async fn assert_alone(members: &mut Members) {
    members.cores[0].restart().await;
    assert_eq!(members.client(0).value("kept").await, "1");
    assert_eq!(listed(&members.cores[0]).await.len(), 1);
}

/// Core cannot see that a variable is removed from the environment of its next start, so it asks
/// the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_recovery_is_forced_if_no_other_member_runs() {
    let mut members = recovered_once(&[], |core| core.set(FORCE, "true")).await;
    grow_to_three(&mut members).await;
    members.cores[0].kill();
    members.cores[0].restart().await;
    assert_eq!(listed(&members.cores[0]).await.len(), 3, "the others run");

    // As behind a broken network: the others may be a majority that takes writes.
    members.cores[0].kill();
    members.cores[1..].iter().for_each(Core::pause);
    members.cores[0].launch_again();
    assert_eq!(listed(&members.cores[0]).await.len(), 3, "the others are silent");
    lose_majority(&mut members);
    assert_alone(&mut members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_recovery_is_forced_if_the_file_has_lost_the_variable_in_between() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let force = |value: bool| std::fs::write(file.path(), format!("{FORCE}={value}\n")).unwrap();
    force(false);
    let more = [("METASTORE_ENV_FILE", file.path().to_str().unwrap())];
    let mut members = recovered_once(&more, |_| force(true)).await;
    force(false);
    logged(&members.cores[0], "a later start obeys it again").await;
    grow_to_three(&mut members).await;
    lose_majority(&mut members);
    force(true);
    assert_alone(&mut members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_data_is_replaced_although_the_variable_is_still_set() {
    let mut members = recovered_once(&[], |core| core.set(FORCE, "true")).await;
    grow_to_three(&mut members).await;
    let core = &mut members.cores[0];
    core.stop().await;
    // As it does when the leader has told it.
    std::fs::create_dir_all(core.data().join("incoming")).unwrap();
    std::fs::write(core.data().join("incoming/DIFFERS"), "").unwrap();
    core.restart().await;
    logged(core, "has installed a snapshot").await;
}
