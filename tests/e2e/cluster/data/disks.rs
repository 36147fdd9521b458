//! One member's disk has too little space, or fails a write that the member can do without.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::{Members, launch_on};
use metastore_tests::filler;
use metastore_tests::operator::{logged, mark_for_snapshot};
use metastore_tests::volume::Volume;
use pb::alarm_request::AlarmAction;

use crate::changes::one_that_expects_another;

/// Of such a volume 128 MiB must stay free.
const VOLUME_MIB: u64 = 512;
const TOO_SMALL: &str = "the volume of this member is too small";

/// With the data, it would raise the alarm NOSPACE for the whole cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_without_space_waits_and_the_cluster_takes_writes() {
    let Some(volume) = Volume::new(VOLUME_MIB, "a new member without space") else { return };
    filler::fill_at_once(&volume.path(), 100 << 20);
    let (list, first, _) = one_that_expects_another(true).await;
    let learner = launch_on(&volume.path().join("data"), &list, 1, &[]);
    logged(&learner, TOO_SMALL).await;
    let client = first.client();
    client.set("b", "1").await;
    assert!(client.alarms(AlarmAction::Get, pb::AlarmType::None).await.is_empty());
    filler::free(&volume.path());
    logged(&learner, "ready to serve client requests").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_wrong_data_fetches_no_snapshot_that_it_could_not_open() {
    let Some(volume) = Volume::new(VOLUME_MIB, "wrong data on a full volume") else { return };
    let (list, _first, _) = one_that_expects_another(true).await;
    let mut learner = launch_on(&volume.path().join("data"), &list, 1, &[]);
    logged(&learner, "ready to serve client requests").await;
    learner.stop().await;
    // As it does when the leader has told it.
    mark_for_snapshot(learner.data(), "DIFFERS");
    filler::fill_at_once(&volume.path(), 10 << 20);
    learner.launch_again();
    logged(&learner, TOO_SMALL).await;
    filler::free(&volume.path());
    logged(&learner, "has installed a snapshot").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_store_its_peer_urls_serves() {
    let mut members = Members::start(3, &[]).await;
    let core = &mut members.cores[0];
    core.stop().await;
    // As after a crash before it stored them for the first time.
    let path = core.data().join("VOLUME");
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, _urls) = text.split_once(",\"advertised\"").unwrap();
    std::fs::write(&path, format!("{before}}}")).unwrap();
    // Core writes a new file at this path first.
    std::fs::create_dir(core.data().join(".VOLUME.new")).unwrap();
    core.restart().await;
    logged(core, "cannot store the peer URLs").await;
}
