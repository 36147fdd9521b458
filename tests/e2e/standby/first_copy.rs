//! An empty cluster with `METASTORE_FOLLOW` copies its source, and never begins empty.

use metastore_messages::etcdserverpb::AlarmType;
use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use metastore_tests::cluster;
use metastore_tests::etcd::site::{Ended, Site};
use metastore_tests::member::Core;
use metastore_tests::operator::logged;

use crate::harness::{assert_equal, shows, take_over};
use crate::source::{SourceCluster, disarm};

fn is_empty(core: &Core) -> bool {
    !core.data().join("IDENTITY").exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_empty_members_wait_for_their_source_and_become_its_standby() {
    let mut source = Core::start().await;
    source.client().set("old", "1").await;
    source.kill();
    let list = cluster::list(3);
    let url = source.url();
    let launch = |index| cluster::launch(&list, index, &[("METASTORE_FOLLOW", &url)]);
    let mut cores = [0, 1, 2].map(launch);
    logged(&cores[0], "the first copy of the source has failed: cannot connect").await;
    logged(&cores[2], "copies the source; see its log").await;
    assert!(cores.iter().all(is_empty));

    cores[0].kill();
    // As a kill in the middle of the copy leaves it.
    std::fs::create_dir_all(cores[0].data().join("restoring/state")).unwrap();
    source.restart().await;
    cores[0].restart().await;
    source.client().set("new", "2").await;
    for core in &mut cores {
        core.ready().await;
        shows(core, "etcd_server_is_learner", 0).await;
        assert_equal(core, &source.client()).await;
    }
    assert!(!cores[1].output().contains("this one copies"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_is_being_fenced_or_is_fenced_is_not_copied() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 1, "").await;
    let etcd = &source.clients[0];
    let follow = [("METASTORE_FOLLOW", &*source.urls[0])];
    etcd.set("old", "1").await;
    etcd.alarms(AlarmAction::Activate, AlarmType::Corrupt).await;
    let mut standby = Core::launch(&follow);
    logged(&standby, "has the alarm CORRUPT").await;
    assert!(is_empty(&standby));
    disarm(etcd).await;
    standby.ready().await;
    assert_equal(&standby, etcd).await;

    Ended::of(take_over(&standby, &site, source.id().await)).await.assert(0, "has taken over");
    // The volume is lost, and the setting was forgotten.
    let empty = Core::launch(&follow);
    logged(&empty, "is fenced, because the cluster").await;
    assert!(is_empty(&empty));
}

#[tokio::test]
async fn a_member_that_may_only_join_copies_nothing() {
    let source = Core::start().await;
    let only_joins = ("METASTORE_INITIAL_CLUSTER_STATE", "existing");
    let mut core = Core::launch(&[("METASTORE_FOLLOW", &source.url()), only_joins]);
    assert_eq!(core.settled().await.and_then(|it| it.code()), Some(65));
    logged(&core, "To make a new copy of the source, set it to new").await;
}
