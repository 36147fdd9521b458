//! What was acknowledged about members outlives a crash, and each value of a forced recovery
//! works once.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{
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

/// The first member is behind, and starts first: nothing shows it that the others are not lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_variable_forces_nothing_while_the_others_are_down() {
    let mut members = recovered_once(&[], |core| core.set(FORCE, "true")).await;
    grow_to_three(&mut members).await;
    make_leader(&members, 1).await;
    members.cores[0].kill();
    members.client(1).set("kept", "2").await;
    members.cores.iter_mut().for_each(Core::kill);
    members.cores[0].launch_again();
    assert_eq!(listed(&members.cores[0]).await.len(), 3);
    logged(&members.cores[0], "set it to 2 there").await;
    members.cores[1..].iter_mut().for_each(Core::launch_again);
    members.ready().await;
    assert_eq!(members.client(0).value("kept").await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_recovery_is_forced_by_the_value_in_the_message() {
    let mut members = recovered_once(&[], |core| core.set(FORCE, "true")).await;
    grow_to_three(&mut members).await;
    lose_majority(&mut members);
    members.cores[0].set(FORCE, "2");
    assert_alone(&mut members).await;

    grow_to_three(&mut members).await;
    for used in ["2", "true"] {
        members.cores[0].kill();
        members.cores[0].set(FORCE, used);
        members.cores[0].restart().await;
        assert_eq!(listed(&members.cores[0]).await.len(), 3, "{used}");
    }
    assert_eq!(members.cores[0].output().matches("set it to 3 there").count(), 2);
}

/// As when a template fails once, or an older version of the file is rolled out again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_that_returns_to_the_settings_file_forces_nothing() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let force = |value: &str| std::fs::write(file.path(), format!("{FORCE}={value}\n")).unwrap();
    force("false");
    let more = [("METASTORE_ENV_FILE", file.path().to_str().unwrap())];
    let mut members = recovered_once(&more, |_| force("true")).await;
    grow_to_three(&mut members).await;
    for value in ["false", "true"] {
        members.cores[0].kill();
        force(value);
        members.cores[0].restart().await;
        assert_eq!(listed(&members.cores[0]).await.len(), 3, "{value}");
    }
    lose_majority(&mut members);
    force("2");
    assert_alone(&mut members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_a_recovery_has_removed_is_told_to_keep_its_data() {
    let mut members = Members::start(2, &[]).await;
    members.cores.iter_mut().for_each(Core::kill);
    members.cores[0].set(FORCE, "true");
    members.cores[0].restart().await;
    let removed = &mut members.cores[1];
    removed.launch_again();
    assert_eq!(removed.process().ended().await.code(), Some(65));
    let output = removed.output();
    assert!(output.contains("do not delete its data directory"), "{output}");
    assert!(!output.contains("empty METASTORE_DATA_DIR"), "{output}");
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
