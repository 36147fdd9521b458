//! A cluster without an incident has no findings.

use std::time::Duration;

use metastore_tests::cluster::{Members, launch_by, list};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{
    ANY_DISK, Core, Sidecar, core_binary, released_binary, sidecar_binary,
};
use metastore_tests::operator::make_leader;
use metastore_tests::relay::Network;
use metastore_tests::rounds::seconds;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::site::{MINUTE, Plan, Site, findings, until};

/// Longer than the time that the slowest rule needs.
const CALM: Duration = Duration::from_secs(70);

/// Eight clients at each member, which write and read up to 1,000 times a second in all.
fn load(members: &Members) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for number in 0..24 {
        let client = members.client(number % 3);
        let key = format!("load/{number}");
        clients.spawn(async move {
            loop {
                client.set(&key, "v".repeat(500)).await;
                client.value(&key).await;
                sleep(Duration::from_millis(48)).await;
            }
        });
    }
    clients
}

async fn stay_green(sidecars: &[Sidecar], span: Duration) {
    throughout("there are no findings", span, async || {
        for sidecar in sidecars {
            let found = findings(sidecar).await;
            assert!(found.is_empty(), "{found:#?}");
        }
        sleep(Duration::from_millis(250)).await;
        true
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_stays_green() {
    let mut site = Site::start(Plan::default()).await;
    site.stop_clients();
    stay_green(&site.sidecars, CALM).await;
}

/// `METASTORE_TESTS_SECONDS=600` runs it for ten minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_members_stay_green_under_load_with_backups_and_compactions() {
    let sidecar = &[
        ("METASTORE_BACKUP_INTERVAL", "30s"),
        ("METASTORE_CHECK_INTERVAL", "5s"),
        ("METASTORE_KEEP_REVISIONS", "1000"),
        ("METASTORE_KEEP_DURATION", "20s"),
    ];
    let site = Site::start(Plan { sidecar, has_backups: true, ..Plan::default() }).await;
    // The delays of two members add up to a round trip of 30 ms.
    let half = Some(Duration::from_micros(7500));
    (0..3).for_each(|at| {
        site.relays.set(at, Network { incoming: half, outgoing: half, ..Network::WHOLE });
    });
    let mut load = load(&site.members);
    stay_green(&site.sidecars, Duration::from_secs(seconds(CALM.as_secs()))).await;
    assert!(load.try_join_next().is_none(), "a call has failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_are_green_within_a_minute_of_a_rolling_restart() {
    let mut site = Site::start(Plan::default()).await;
    for index in [1, 2, 0] {
        let (code, text) = site.status(index, "--may-stop").await;
        assert_eq!(code, 0, "right after the last member has become ready: {text}");
        site.sidecars[index].process().stop().await;
        site.members.cores[index].stop().await;
        site.sidecars[index].launch_again(&sidecar_binary());
        site.members.cores[index].restart().await;
    }
    let restarted = Instant::now();
    site.turns_green(MINUTE).await;
    // A finding about speed could still appear later.
    stay_green(&site.sidecars, CALM.saturating_sub(restarted.elapsed())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs the core of a release: make test-upgrade"]
async fn members_stay_green_beside_an_older_release() {
    let list = list(3);
    let data = tempfile::tempdir().unwrap();
    let launch = |index: usize| {
        let program = if index == 0 { released_binary() } else { core_binary() };
        let data = data.path().join(index.to_string());
        launch_by(|given| Core::launch_program(&program, &data, given), &list, index, &[])
    };
    let mut members = Members { cores: (0..3).map(launch).collect(), list };
    members.ready().await;
    let mut sidecars = Vec::new();
    for core in &members.cores {
        let sidecar = Sidecar::start(core, &[ANY_DISK]).await;
        until(&sidecar, "no findings", Instant::now() + MINUTE, <[_]>::is_empty).await;
        sidecars.push(sidecar);
    }
    let mut load = load(&members);
    for leader in [0, 1] {
        make_leader(&members, leader).await;
        stay_green(&sidecars, CALM * 2 / 3).await;
    }
    let may_stop = async || (sidecars[1].status("--may-stop").await.0 == 0).then_some(());
    eventually("the older member counts", MINUTE, may_stop).await;
    assert!(load.try_join_next().is_none(), "a call has failed");
}
