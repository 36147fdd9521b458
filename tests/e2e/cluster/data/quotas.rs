//! A restart clears the alarm NOSPACE if it brings a larger quota, and only then.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::data::Values;
use metastore_tests::eventually::{eventually, throughout};
use pb::alarm_request::AlarmAction::Get;

const QUOTA: &str = "METASTORE_QUOTA_BACKEND_BYTES";

async fn has_alarm(client: &Client) -> bool {
    !client.alarms(Get, pb::AlarmType::None).await.is_empty()
}

async fn fill(members: &Members, name: &str) {
    let filled = Values::of(100_000).try_fill(&members.client(0), name, 0..100, |_| 0).await;
    assert_eq!(filled.unwrap_err().message(), "etcdserver: mvcc: database space exceeded");
    assert!(has_alarm(&members.client(0)).await, "the first refusal comes before the alarm");
}

async fn restart_each(members: &mut Members, quota: &str) {
    for index in 0..members.cores.len() {
        let core = &mut members.cores[index];
        core.stop().await;
        core.set(QUOTA, quota);
        core.restart().await;
        members.leader().await;
    }
}

async fn until_cleared(members: &Members) {
    let is_cleared = async || (!has_alarm(&members.client(0)).await).then_some(());
    eventually("the alarm is cleared", LIMIT, is_cleared).await;
    members.client(0).set("after", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_with_a_larger_quota_clears_the_alarm() {
    let mut members = Members::start(3, &[(QUOTA, "1MiB")]).await;
    fill(&members, "k").await;
    restart_each(&mut members, "2MiB").await;
    until_cleared(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_keeps_the_alarm_unless_the_quota_is_larger() {
    let mut members = Members::start(1, &[(QUOTA, "1MiB")]).await;
    fill(&members, "k").await;
    restart_each(&mut members, "1MiB").await;
    let client = members.client(0);
    throughout("the alarm stays", Duration::from_secs(2), async || has_alarm(&client).await).await;
    restart_each(&mut members, "-1").await;
    until_cleared(&members).await;

    // An earlier release has recorded no quota.
    restart_each(&mut members, "2MiB").await;
    fill(&members, "more").await;
    members.cores[0].stop().await;
    std::fs::remove_file(members.cores[0].data().join("QUOTA")).unwrap();
    members.cores[0].set(QUOTA, "100MiB");
    members.cores[0].restart().await;
    until_cleared(&members).await;
}
