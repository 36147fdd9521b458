//! The preStop hook of an outdated pod waits until the quorum can spare the member.

use std::time::Duration;

use metastore_tests::client::requests::put;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::Process;

use super::stateful_set::StatefulSet;

const WAITS: &str = "waiting for these members";

/// Pod 0 is down, and a rollout has deleted pod 2.
async fn waiting_hook(set: &mut StatefulSet) -> Process {
    set.kill(0);
    set.api.revision.send_replace("second");
    let hook = set.prestop(2, "600");
    let waits = async || hook.output().contains(&format!("{WAITS}: store-0\n")).then_some(());
    eventually("the hook waits for pod 0", LIMIT, waits).await;
    hook
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_pod_votes_until_the_pod_that_is_down_returns() {
    let mut set = StatefulSet::install(3).await;
    let mut hook = waiting_hook(&mut set).await;
    // Neither does a rollback end the wait.
    set.api.revision.send_replace("first");
    set.client(1).put(put("meanwhile", "")).await.unwrap();
    set.start(0);
    assert_eq!(hook.has_ended(), None);
    assert!(hook.ended().await.success());
    set.stop(&[2]).await;
    set.client(0).put(put("afterwards", "")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_that_are_deleted_together_stop_one_after_another() {
    let mut set = StatefulSet::install(3).await;
    let mut hooks = vec![waiting_hook(&mut set).await, set.prestop(1, "600")];
    eventually("both wait", LIMIT, async || hooks[1].output().contains(WAITS).then_some(())).await;
    set.start(0);
    for (ordinal, mut hook) in [2, 1].into_iter().zip(hooks.drain(..)) {
        assert!(hook.ended().await.success());
        set.stop(&[ordinal]).await;
        let write = async || set.client(0).put(put("meanwhile", "")).await.ok();
        eventually("the others accept a write", LIMIT, write).await;
        let has_stopped = set.pods.get(&1).is_some_and(|it| it.core.output().contains("no longer"));
        assert!(!has_stopped, "pod 1 has not waited for pod 2");
        set.start(ordinal);
    }
    set.settled(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scale_down_an_uninstall_and_a_hung_core_end_the_wait() {
    for replicas in [Some(2), Some(0), None] {
        let mut set = StatefulSet::install(3).await;
        let mut hook = waiting_hook(&mut set).await;
        match replicas {
            Some(_) => drop(set.api.replicas.send_replace(replicas)),
            None => set.core(2).pause(),
        }
        assert!(hook.ended().await.success(), "{replicas:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_current_pod_does_not_wait_and_an_outdated_one_only_until_the_limit() {
    let mut set = StatefulSet::install(3).await;
    set.kill(0);
    let mut hook = set.prestop(1, "600");
    assert!(hook.ended().await.success() && !hook.output().contains(WAITS), "{}", hook.output());
    set.api.revision.send_replace("second");
    assert!(set.prestop(2, "8").ended().await.success());
    set.logs(2, "the time limit of the preStop hook is over").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_pod_waits_for_a_voter_that_responds_and_does_not_advance() {
    let mut set = StatefulSet::install(3).await;
    let disk = set.with_own_disk(0).await;
    std::fs::write(disk.file("stall"), "").unwrap();
    eventually("pod 2 knows that the disk of pod 0 hangs", LIMIT, async || {
        drop(set.client(1).put(put("meanwhile", "")).await);
        let health = set.pods[&2].sidecar.probe("/health").await.body;
        (health.contains("disk of this member hangs") || health.contains("member_stalled"))
            .then_some(())
    })
    .await;
    set.api.revision.send_replace("second");
    let mut hook = set.prestop(2, "600");
    let waits = async || hook.output().contains(&format!("{WAITS}: store-0\n")).then_some(());
    eventually("the hook waits for pod 0", LIMIT, waits).await;
    let waits = async || hook.has_ended().is_none();
    throughout("the hook waits", Duration::from_secs(8), waits).await;
    std::fs::remove_file(disk.file("stall")).unwrap();
    assert!(hook.ended().await.success());
}
