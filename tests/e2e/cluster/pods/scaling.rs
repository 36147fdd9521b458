//! The members follow the number of replicas, and nothing else changes them.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::{LIMIT, Writer};
use metastore_tests::eventually::eventually;
use rustix::process::Signal;

use super::stateful_set::StatefulSet;

#[tokio::test(flavor = "multi_thread")]
async fn one_pod_grows_to_five_shrinks_to_one_and_grows_again_on_kept_volumes() {
    let mut set = StatefulSet::install(1).await;
    let writer = Writer::start(set.client(0), "w");
    let mut ids = Vec::new();
    for replicas in [3, 5, 3, 1, 3] {
        set.scale(replicas).await;
        ids.push(set.settled(replicas).await);
    }
    assert!(writer.stop().await.0 > 0);
    assert_eq!(ids[0], ids[2]);
    assert!(ids[0][0] == ids[4][0] && ids[0][1] != ids[4][1], "removed ids return: {ids:?}");
    let aside = set.volume(1).join("set-aside");
    eventually("old data is deleted", LIMIT, async || (!aside.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_and_a_scale_to_zero_change_no_member() {
    let mut set = StatefulSet::install(3).await;
    let ids = set.settled(3).await;
    let log = set.stop(&[2]).await.remove(0);
    assert!(!log.contains("stays a member"), "it knew at once: {log}");
    set.scale(0).await;
    set.scale(3).await;
    assert_eq!(set.settled(3).await, ids);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_is_down_is_removed_before_the_one_that_leaves() {
    let mut set = StatefulSet::install(3).await;
    set.kill(2);
    set.scale(1).await;
    set.settled(1).await;
    // Pod 2 learns of its removal only from the others.
    set.scale(3).await;
    set.settled(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_api_no_member_changes_and_the_leader_catches_up_later() {
    let mut set = StatefulSet::new().await;
    set.variables.push(("METASTORE_LEAVE_TIMEOUT", "2s"));
    set.scale(5).await;
    let ids = set.settled(5).await;
    set.api.replicas.send_replace(None);
    for log in set.stop(&[3, 4]).await {
        assert!(log.contains("METASTORE_LEAVE_TIMEOUT is over"), "{log}");
    }
    let listed = set.client(0).member_list(pb::MemberListRequest::default()).await.unwrap();
    assert_eq!(listed.members.len(), 5);
    let report = set.pods[&0].sidecar.probe("/report.json").await.body;
    assert!(report.contains("the Kubernetes API does not answer"), "{report}");
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["core"]["has_no_data"], false, "{report}");
    set.scale(3).await;
    assert_eq!(set.settled(3).await, ids[..3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_pod_without_its_volume_waits_for_its_siblings_and_joins_them() {
    let mut set = StatefulSet::install(1).await;
    set.scale(3).await;
    let ids = set.settled(3).await;
    set.lose_volume(0);
    set.stop(&[1, 2]).await;
    set.api.replicas.send_replace(None);
    set.start(0);
    set.logs(0, "cannot tell whether other pods have: the Kubernetes API does not answer").await;
    set.api.replicas.send_replace(Some(3));
    set.logs(0, "these pods may have some: store-1 (its name does not resolve yet), store-2").await;
    set.scale(3).await;
    let now = set.settled(3).await;
    assert!(now[0] != ids[0] && now[1..] == ids[1..], "{ids:?} {now:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_volumes_do_not_serve_beside_a_cluster_that_began_without_them() {
    let mut set = StatefulSet::install(3).await;
    set.scale(0).await;
    std::fs::remove_dir_all(set.volume(0)).unwrap();
    set.scale(1).await;
    set.core(0).ready().await;
    set.scale(3).await;
    for ordinal in [1, 2] {
        set.logs(ordinal, "and store-0 leads the cluster").await;
        assert!(!set.core(ordinal).output().contains("ready to serve"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unmanaged_pods_join_when_announced_and_still_find_their_cluster() {
    let mut set = StatefulSet::new().await;
    set.variables.push(("METASTORE_MANAGE_MEMBERS", "false"));
    set.scale(1).await;
    set.settled(1).await;
    for ordinal in [1, 2] {
        set.start(ordinal);
        set.logs(ordinal, "announce it: etcdctl member add").await;
        let request =
            pb::MemberAddRequest { peer_ur_ls: vec![set.url(ordinal)], is_learner: false };
        eventually("it is added", LIMIT, async || {
            set.client(0).member_add(request.clone()).await.ok()
        })
        .await;
        set.settled(ordinal + 1).await;
    }
    // METASTORE_REPLICAS is still 1.
    set.lose_volume(0);
    set.start(0);
    set.settled(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_has_seen_a_cluster_does_not_bootstrap_when_that_is_scaled_away() {
    let mut set = StatefulSet::install(3).await;
    set.lose_volume(0);
    set.kill(2);
    set.start(0);
    set.logs(0, "cannot join the cluster").await;
    set.kill(1);
    set.scale(1).await;
    set.logs(0, "no pod of the cluster that it was joining responds").await;
    set.scale(3).await;
    set.settled(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_restarts_during_a_scale_down_votes_until_the_others_have_left() {
    let mut set = StatefulSet::install(3).await;
    set.api.replicas.send_replace(Some(1));
    set.signal(&[0, 1, 2], Signal::TERM);
    set.stopped(0).await;

    // It can serve without the others only if they were removed before it stopped.
    set.signal(&[1, 2], Signal::STOP);
    set.start(0);
    set.settled(1).await;

    // A pod that has missed the news of its removal waits for it until pod 0 is back.
    set.signal(&[1, 2], Signal::CONT);
    set.stopped(1).await;
    set.stopped(2).await;
}
