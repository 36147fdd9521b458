//! Pods get over damaged data and a lost majority without a shell.

use std::fs;
use std::time::{Duration, SystemTime};

use metastore_tests::backups::commands::{restore, text};
use metastore_tests::backups::remote::report;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::filler;
use metastore_tests::volume::Volume;

use super::stateful_set::StatefulSet;

const SET_ASIDE: &str = "metastore_data_set_aside_timestamp_seconds";

/// Names the survivor once it has noticed the loss: a pod that sees a leader uses the value up.
async fn recover_from(set: &StatefulSet, ordinal: u32, number: &str) {
    let has_leader = async || set.pods[&ordinal].core.metric::<u8>("etcd_server_has_leader").await;
    eventually("the leader is lost", LIMIT, async || has_leader().await.filter(|it| *it == 0))
        .await;
    set.configure(&format!("METASTORE_RECOVER_FROM=store-{ordinal}{number}\n"));
}

fn damage_log(set: &StatefulSet, ordinal: u32) {
    for segment in fs::read_dir(set.volume(ordinal).join("log")).unwrap() {
        fs::write(segment.unwrap().path(), [0x55; 4096]).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_data_is_set_aside_beside_a_quorum() {
    let mut set = StatefulSet::install(3).await;
    let damage_identity =
        |set: &StatefulSet, at| fs::write(set.volume(at).join("IDENTITY"), "{").unwrap();
    for (ordinal, damage) in [(1, damage_log as fn(&StatefulSet, u32)), (2, damage_identity)] {
        set.stop(&[ordinal]).await;
        damage(&set, ordinal);
        set.start(ordinal);
        set.logs(ordinal, "has set its data aside").await;
        set.core(ordinal).ready().await;
        set.settled(3).await;
        assert!(set.volume(ordinal).join("set-aside/state/CURRENT").exists());
        assert!(set.core(ordinal).metric::<u64>(SET_ASIDE).await.unwrap() > 0);
    }
    assert_eq!(set.core(0).metric(SET_ASIDE).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_data_stays_without_a_quorum_or_if_the_setting_says_so() {
    let mut set = StatefulSet::install(3).await;
    set.stop(&[1]).await;
    damage_log(&set, 1);
    set.variables.push(("METASTORE_AUTO_REJOIN", "false"));
    set.start(1);
    assert_eq!(set.core(1).process().ended().await.code(), Some(65));
    set.variables.clear();
    set.kill(2);
    set.start(1);
    assert_eq!(set.core(1).process().ended().await.code(), Some(65));
    assert!(set.core(1).output().contains("keeps its damaged data"));
    assert!(set.volume(1).join("IDENTITY").exists() && !set.volume(1).join("set-aside").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_named_survivor_recovers_once_and_the_others_join_it() {
    let mut set = StatefulSet::install(3).await;
    let ids = set.settled(3).await;
    // The newest write has reached the survivor.
    set.client(1).range(metastore_tests::client::requests::key("count")).await.unwrap();
    set.lose_volume(0);
    set.kill(2);
    set.start(0);
    set.logs(0, "set the chart's recoverFrom").await;
    recover_from(&set, 1, "").await;
    set.logs(1, "the only one of its cluster now").await;
    // Its volume is that of a member that the recovery has removed.
    set.start(2);
    let now = set.settled(3).await;
    assert!(now[1] == ids[1] && now[2] != ids[2], "{ids:?} {now:?}");

    // The variable is forgotten, and even the survivor's volume is lost.
    set.lose_volume(1);
    set.start(1);
    let ids = set.settled(3).await;
    set.logs(1, "METASTORE_RECOVER_FROM has no effect").await;
    [0, 2].into_iter().for_each(|ordinal| set.kill(ordinal));
    // Time is the subject: a recovery would begin after five election timeouts without a leader.
    tokio::time::sleep(Duration::from_secs(9)).await;
    set.logs(1, "set it to store-1:2").await;
    set.scale(3).await;
    assert_eq!(set.settled(3).await, ids);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_loss_requires_a_new_value_also_if_the_first_was_removed() {
    let mut set = StatefulSet::install(3).await;
    let lose_majority = async |set: &mut StatefulSet| {
        set.lose_volume(1);
        set.lose_volume(2);
        set.scale(3).await;
    };
    lose_majority(&mut set).await;
    recover_from(&set, 0, "").await;
    set.settled(3).await;
    set.configure("METASTORE_MAX_TXN_OPS=99\n");
    set.logs(0, "METASTORE_MAX_TXN_OPS").await;

    // As after a rollback to the settings of the first recovery.
    lose_majority(&mut set).await;
    recover_from(&set, 0, "").await;
    set.logs(0, "was used before; if a majority is lost again, set it to store-0:2").await;
    recover_from(&set, 0, ":2").await;
    set.settled(3).await;
    assert_eq!(fs::read_to_string(set.volume(0).join("RECOVERED")).unwrap(), "2\n");
}

/// Waits until pod 0 reports that exactly these members have data set aside.
async fn reports_set_aside(set: &StatefulSet, members: &[&str]) {
    eventually(&format!("the findings name {members:?}"), LIMIT, async || {
        let report = report(&set.pods[&0].sidecar).await;
        let findings = report["findings"].as_array()?.iter();
        let found =
            findings.filter(|it| it["kind"] == "data_set_aside" && it["level"] == "warning");
        found.filter_map(|it| it["member"].as_str()).eq(members.iter().copied()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_a_recovery_has_dropped_stay_until_an_operator_deletes_them() {
    let mut set = StatefulSet::install(3).await;
    set.client(0).range(metastore_tests::client::requests::key("count")).await.unwrap();
    set.stop(&[0]).await;
    set.client(1).set("dropped", "acknowledged").await;
    set.kill(1);
    set.lose_volume(2);
    set.start(0);
    recover_from(&set, 0, "").await;
    set.logs(0, "the only one of its cluster now").await;
    set.scale(3).await;
    set.settled(3).await;
    assert!(set.client(1).get("dropped").await.is_none());

    // Neither a month nor a scale-down, which sets the pod's data aside again, deletes the copy.
    let aside = set.volume(1).join("set-aside");
    let record = fs::File::options().write(true).open(aside.join("REJOIN")).unwrap();
    record.set_modified(SystemTime::now() - Duration::from_hours(30 * 24)).unwrap();
    for replicas in [1, 3] {
        set.scale(replicas).await;
        set.settled(replicas).await;
    }
    let is_deleted = async || (!aside.join("state").exists()).then_some(());
    eventually("the redundant data is deleted", LIMIT, is_deleted).await;
    let restored = restore(text(&aside.join("set-aside")), &[], &[]).await;
    assert_eq!(restored.core.client().value("dropped").await, "acknowledged");
    reports_set_aside(&set, &["store-1"]).await;
    assert!(set.core(1).metric::<u64>(SET_ASIDE).await.unwrap() > 0);

    let reader = fs::File::create(aside.join("set-aside/LOCK")).unwrap();
    reader.lock().unwrap();
    set.exec(1, &["delete-set-aside"]).await.assert_refused(69, &["another process uses"]);
    drop(reader);
    assert!(set.exec(0, &["delete-set-aside"]).await.succeeded().contains("contains no data"));
    set.exec(1, &["delete-set-aside"]).await.succeeded();
    assert!(!aside.exists());
    reports_set_aside(&set, &[]).await;
    assert_eq!(set.core(1).metric(SET_ASIDE).await, Some(0));
    set.settled(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_lacks_the_space_to_join_keeps_the_data_that_it_has_set_aside() {
    let Some(volume) = Volume::new(512, "a join beside data that was set aside") else { return };
    let mut set = StatefulSet::install(1).await;
    let data = volume.path().join("data");
    let kept = data.join("set-aside/state");
    fs::create_dir_all(&kept).unwrap();
    std::os::unix::fs::symlink(&data, set.volume(1)).unwrap();
    filler::fill_at_once(&kept, 100 << 20);
    set.scale(2).await;
    set.logs(1, "this pod lacks the space to join").await;
    assert_eq!(fs::read_dir(&kept).unwrap().count(), 1);

    set.exec(1, &["delete-set-aside"]).await.succeeded();
    set.settled(2).await;
}
