//! Core clears the alarm that it raised for the disk, and leaves the one that an operator raised.

use metastore_messages::etcdserverpb::AlarmType;
use metastore_messages::etcdserverpb::alarm_request::AlarmAction::{Activate, Deactivate};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::volume::Volume;
use serde_json::Value;

use crate::filler;
use crate::pod::{LIMIT, Pod};

/// Free bytes with which core raises the alarm.
const LEFT: u64 = 100 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_alarm_comes_and_goes_with_the_disk() {
    let Some(mut pod) = Pod::start("a disk that is low for a while").await else { return };
    for _ in 0..2 {
        filler::fill_at_once(&pod.volume(), LEFT);
        pod.until_alarms(1).await;
        pod.assert_refuses_writes().await;
        pod.core.kill();
        pod.core.restart().await;
        pod.until_alarms(1).await;
        filler::free(&pod.volume());
        pod.until_alarms(0).await;
        pod.assert_takes_writes().await;
    }
    pod.core.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sidecar_reports_each_change_of_the_alarm() {
    let Some(mut pod) = Pod::start("a disk that is low for a while").await else { return };
    let sidecar = pod.sidecar().await;
    filler::fill_at_once(&pod.volume(), LEFT);
    until_reported(&sidecar, "raise", "raised").await;
    filler::free(&pod.volume());
    until_reported(&sidecar, "clear", "cleared").await;
    pod.core.kill();
}

async fn until_reported(sidecar: &Sidecar, action: &str, said: &str) {
    let counted = format!("disk_alarm_actions_total{{action=\"{action}\",result=\"done\"}} 1");
    eventually("the sidecar has seen it", LIMIT, async || {
        let report: Value = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
        let disk = &report["disk"];
        disk["last_action"].as_str()?.starts_with(said).then_some(())?;
        assert!(disk["guard"] == true && disk["space"]["low"] == disk["kept"], "{disk}");
        sidecar.probe("/metrics").await.body.contains(&counted).then_some(())
    })
    .await;
}

/// More than the default part of what is left.
const VALUES: usize = 110;
const VALUE_BYTES: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_others_took_at_the_start_does_not_count_later() {
    let Some(mut pod) = Pod::start("a start on a low disk").await else { return };
    filler::fill_at_once(&pod.volume(), LEFT);
    pod.core.kill();
    pod.core.restart().await;
    pod.until_alarms(1).await;
    filler::free(&pod.volume());
    pod.until_alarms(0).await;
    Values::of(VALUE_BYTES).fill(&pod.client, "k", 0..VALUES, |_| 0).await;
    pod.core.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_alarm_of_an_operator_stays() {
    let Some(mut pod) = Pod::start("an operator's alarm").await else { return };
    pod.client.alarms(Activate, AlarmType::Nospace).await;
    filler::fill_at_once(&pod.volume(), LEFT);
    // Clients see one alarm. The log shows both, and that one of them is cleared.
    for message in ["NOSPACE for the disk is raised", "NOSPACE for the disk is cleared"] {
        eventually(message, LIMIT, async || pod.core.output().contains(message).then_some(()))
            .await;
        if message.ends_with("raised") {
            filler::free(&pod.volume());
        }
    }
    pod.until_alarms(1).await;
    pod.assert_refuses_writes().await;
    pod.client.alarms(Deactivate, AlarmType::Nospace).await;
    pod.until_alarms(0).await;
    pod.assert_takes_writes().await;
    pod.core.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_without_inodes_names_them() {
    let Some(volume) = Volume::new(256, "a volume without inodes") else { return };
    filler::use_up_inodes(&volume.path());
    // Each start gets further: to the directory, the admin socket, and the store.
    for freed in 0..5 {
        let mut core = Core::launch_on(&volume.path().join("data"), &[]);
        assert!(!core.process().ended().await.success());
        assert!(core.output().contains("too few free inodes"), "{}", core.output());
        filler::free_inode(&volume.path(), freed);
    }
}
