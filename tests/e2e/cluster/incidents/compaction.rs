//! History is compacted although the leader has no sidecar.

use metastore_messages::etcdserverpb::RangeRequest;
use metastore_tests::client::requests::key;
use metastore_tests::cluster::Members;
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{ANY_DISK, Process, Sidecar, sidecar_binary};
use metastore_tests::operator::make_leader;

use super::site::{MINUTE, findings};

fn keeping(revisions: &str) -> Vec<(&str, &str)> {
    let often = ("METASTORE_CHECK_INTERVAL", "1s");
    vec![ANY_DISK, often, ("METASTORE_KEEP_DURATION", "0"), ("METASTORE_KEEP_REVISIONS", revisions)]
}

/// Writes 100 revisions, and returns the newest.
async fn write(members: &Members) -> i64 {
    let client = members.client(1);
    let mut newest = 0;
    for _ in 0..100 {
        newest = client.set("a", "v").await;
    }
    newest
}

async fn is_readable(members: &Members, revision: i64) -> bool {
    members.client(1).range(RangeRequest { revision, ..key("a") }).await.is_ok()
}

async fn assert_keeps(members: &Members, newest: i64, revisions: i64) {
    eventually("history is compacted", 2 * MINUTE, async || {
        (!is_readable(members, newest - revisions - 1).await).then_some(())
    })
    .await;
    assert!(is_readable(members, newest - revisions).await, "{revisions} revisions are kept");
}

/// A cluster whose leader had a sidecar with these variables, and a follower's that keeps 10
/// revisions.
async fn after_the_loss(variables: &[(&str, &str)]) -> (Members, Sidecar) {
    let members = Members::start(3, &[]).await;
    make_leader(&members, 0).await;
    let mut of_leader = Sidecar::start(&members.cores[0], variables).await;
    let is_ready = async || (of_leader.probe("/readiness").await.status == 200).then_some(());
    eventually("the leader's sidecar has called", MINUTE, is_ready).await;
    of_leader.process().kill();
    let of_follower = Sidecar::start(&members.cores[1], &keeping("10")).await;
    (members, of_follower)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_compacts_for_a_lost_sidecar_and_keeps_what_that_one_kept() {
    let (members, follower) = after_the_loss(&keeping("50")).await;
    assert_keeps(&members, write(&members).await, 50).await;
    assert_keeps(&members, write(&members).await, 50).await;
    let (code, text) = follower.status("--format=text").await;
    assert!(code == 0 && text.contains("here, because the leader has no sidecar"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_follower_compacts_for_a_sidecar_that_had_compaction_off() {
    let off = [keeping("50"), vec![("METASTORE_AUTO_COMPACT", "false")]].concat();
    let (members, follower) = after_the_loss(&off).await;
    assert_no_stand_in(&members, &follower).await;
}

async fn assert_no_stand_in(members: &Members, follower: &Sidecar) {
    write(members).await;
    let is_lost = async || findings(follower).await.iter().any(|it| it["kind"] == "sidecar_lost");
    eventually("the sidecar is lost", MINUTE, async || is_lost().await.then_some(())).await;
    throughout("history stays", MINUTE / 10, async || is_readable(members, 2).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_never_had_a_sidecar_is_no_problem_and_does_not_stop_compaction() {
    let members = Members::start(3, &keeping("30")).await;
    make_leader(&members, 0).await;
    let data = members.cores[0].data().display().to_string();
    let dir = tempfile::tempdir().unwrap();
    let variables = [("METASTORE_DATA_DIR".to_owned(), data)];
    let output = dir.path().join("output");
    let mut command = Process::start_with(&sidecar_binary(), &["validate"], &output, &variables);
    assert!(command.ended().await.success(), "{}", command.output());

    let follower = Sidecar::start(&members.cores[1], &keeping("10")).await;
    assert_keeps(&members, write(&members).await, 30).await;
    let (code, text) = follower.status("--check").await;
    assert_eq!(code, 0, "a command is no sidecar: {text}");
}
