//! Priorities do not disturb a standby or its take-over.

use std::time::Duration;

use metastore_messages::failpoints::{self, Action, Failpoint, Limit};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::etcd::site::{Ended, Site};
use metastore_tests::member::{Core, free_port};
use metastore_tests::operator::{logged, make_leader};
use metastore_tests::relay::{Network, Relays};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::harness::{cluster_id, copy, reaches, shows, take_over, three_on};

const MINUTE: Duration = Duration::from_millis(500);

/// Three members that follow `source`, and the directory of their failpoints.
async fn standby_with(site: &Site, source: &Core, priorities: &str) -> (Members, TempDir) {
    let points = tempfile::tempdir().unwrap();
    Limit::LeadershipMinuteMs.shrink(points.path(), MINUTE.as_millis() as usize).unwrap();
    let url = source.url();
    let variables = [
        ("METASTORE_FOLLOW", url.as_str()),
        ("METASTORE_LEADER_PRIORITY", priorities),
        (failpoints::DIRECTORY, points.path().to_str().unwrap()),
    ];
    (three_on(&copy(site, &url, &[]).await, &variables).await, points)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_member_that_reaches_the_source_leads_in_spite_of_its_priority() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let (mut standby, _points) = standby_with(&site, &source, "m0=2,m1=1").await;
    for core in &mut standby.cores[..2] {
        core.stop().await;
        core.set("METASTORE_FOLLOW", &format!("http://127.0.0.1:{}", free_port()));
        core.restart().await;
    }
    make_leader(&standby, 0).await;
    logged(&standby.cores[0], "cannot reach the source, and transfers the leadership").await;
    standby.until_leads(2, LIMIT).await;
    assert!(!standby.cores[1].output().contains("cannot reach the source, and transfers"));
    sleep(12 * MINUTE).await;
    reaches(&standby.cores[0], source.client().set("a", "1").await).await;
    assert_eq!(standby.leader().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preferred_member_gives_way_each_time_that_it_loses_the_source() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let (mut standby, _points) = standby_with(&site, &source, "m0=1").await;
    let relays = Relays::start(&[source.port()]);
    standby.cores[0].stop().await;
    standby.cores[0].set("METASTORE_FOLLOW", &relays.urls[0]);
    standby.cores[0].restart().await;
    for _outage in 0..2 {
        relays.set(0, Network::WHOLE);
        standby.until_leads(0, LIMIT).await;
        relays.set(0, Network::CUT);
        shows(&standby.cores[0], "etcd_server_is_leader", 0).await;
        reaches(&standby.cores[0], source.client().set("a", "1").await).await;
    }
}

/// The take-over outlasts the pause that its own request for the leadership causes.
#[tokio::test(flavor = "multi_thread")]
async fn a_take_over_keeps_the_leadership_until_it_has_ended() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let (standby, points) = standby_with(&site, &source, "m0=1").await;
    standby.until_leads(0, LIMIT).await;
    Failpoint::TakeOverBegun.arm(points.path(), Action::Pause(16 * MINUTE)).unwrap();
    let source_id = cluster_id(&source.client()).await;
    Ended::of(take_over(&standby.cores[1], &site, source_id)).await.assert(0, "has taken over");
    assert!(Failpoint::TakeOverBegun.take_reached(points.path()));
    standby.until_leads(0, LIMIT).await;
    assert!(!standby.cores[0].output().contains("continues an interrupted take-over"));
}
