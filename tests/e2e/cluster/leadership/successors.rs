//! The target that core chooses for a transfer.

use std::time::Duration;

use metastore_messages::admin::admin_client::AdminClient;
use metastore_messages::admin::{DrainRequest, MemberFacts, ObserveRequest};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::{LIMIT, Writer};
use metastore_tests::eventually::eventually;
use metastore_tests::member::admin_channel;
use metastore_tests::operator::{id_of, make_leader};
use metastore_tests::relay::Network;
use tokio::time::sleep;

use super::site::{FAR, Site};
use super::traffic::Traffic;

const NO_VOLUNTARY_TRANSFERS: &str = "METASTORE_AUTO_MOVE_LEADER=false\n";

/// `m0` leads, and has got these priorities from the other members.
async fn with_priorities(count: usize, priorities: &str) -> Site {
    let mut site = Site::start(count).await;
    make_leader(&site.members, 0).await;
    let lines = format!("{NO_VOLUNTARY_TRANSFERS}METASTORE_LEADER_PRIORITY={priorities}\n");
    site.configure(&lines).await;
    until_reported(&site, |facts| facts.leader_priority != 0).await;
    site
}

/// Waits until `m0` has such facts of every member, and those show that all links work.
async fn until_reported(site: &Site, test: fn(&MemberFacts) -> bool) {
    let mut admin = AdminClient::new(admin_channel(&site.members.cores[0]));
    eventually("all members have reported", LIMIT, async || {
        let response = admin.observe(ObserveRequest::default()).await.ok()?.into_inner();
        let mut facts = response.consensus?.members.into_iter().map(|member| member.facts);
        let is_linked = |facts: &MemberFacts| facts.links.iter().all(|link| link.is_sound);
        facts.all(|facts| facts.is_some_and(|it| test(&it) && is_linked(&it))).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_chooses_the_highest_priority() {
    let mut site = with_priorities(3, "m0=1,m1=2,m2=3").await;
    assert_eq!(site.stop_leader(0).await, 2);
    site.members.cores[0].restart().await;
    site.configure(&format!("{NO_VOLUNTARY_TRANSFERS}METASTORE_LEADER_PRIORITY=m0=1,m1=-1,m2=1"))
        .await;
    until_reported(&site, |facts| facts.leader_priority.abs() == 1).await;
    assert_eq!(site.stop_leader(2).await, 0);
}

/// Each stop follows the restart at once, as in a rolling restart, so the last pings are outdated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_orderly_stops_never_choose_the_distant_member() {
    let mut site = Site::start(3).await;
    make_leader(&site.members, 0).await;
    site.relays.set(2, FAR);
    until_reported(&site, |facts| facts.links.iter().any(|link| link.works)).await;
    // The three pings that count are 2 s apart.
    sleep(Duration::from_secs(7)).await;
    for stop in 0..10 {
        let leader = stop % 2;
        assert_eq!(site.stop_leader(leader).await, 1 - leader, "stop {stop}");
        site.members.cores[leader].restart().await;
        site.members.client(leader).set("restarted", "").await;
        sleep(Duration::from_millis([0, 0, 100, 1900, 2100][stop / 2])).await;
    }
}

/// No member is distant, so the leader chooses within a heartbeat interval of the voter's return.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_has_just_returned_ranks_by_its_priority() {
    let mut site = with_priorities(3, "m0=2,m1=2,m2=1").await;
    for stop in 0..10 {
        let leader = stop % 2;
        assert_eq!(site.stop_leader(leader).await, 1 - leader, "stop {stop}");
        site.members.cores[leader].restart().await;
        site.members.client(leader).set("restarted", "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_has_just_begun_to_stop_ranks_last() {
    let mut site = with_priorities(5, "m0=1,m1=1,m2=1,m3=2,m4=3").await;
    let mut admin = AdminClient::new(admin_channel(&site.members.cores[4]));
    admin.drain(DrainRequest::default()).await.unwrap();
    assert_eq!(site.stop_leader(0).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_has_just_failed_a_transfer_ranks_last() {
    let mut site = with_priorities(3, "m0=1,m1=2,m2=3").await;
    let target_id = id_of(&site.members.cores[2]).await;
    site.relays.set(2, Network::CUT);
    // The member lacks this entry, so it gets no request to campaign later.
    site.members.client(0).set("key", "").await;
    site.members.client(0).move_leader(pb::MoveLeaderRequest { target_id }).await.unwrap_err();
    site.members.client(0).set("key", "").await;
    site.relays.set(2, Network::WHOLE);
    site.members.assert_same_history().await;
    until_reported(&site, |_facts| true).await;
    assert_eq!(site.stop_leader(0).await, 1);
}

/// It still counts as active, and the other voter is not sound either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_has_just_frozen_ranks_last() {
    let mut site = with_priorities(3, "m0=1,m1=2,m2=3").await;
    let mut admin = AdminClient::new(admin_channel(&site.members.cores[1]));
    admin.drain(DrainRequest::default()).await.unwrap();
    site.members.cores[2].pause();
    assert!(site.members.cores[0].stop().await.success());
    site.members.cores[2].resume();
    assert!(!site.members.cores[0].output().contains("the leadership transfer failed"));
    assert_eq!(site.successor_of(0).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_is_behind_does_not_rank_by_its_priority() {
    let mut site = with_priorities(3, "m0=1,m1=2,m2=3").await;
    site.disks[2].delay_syncs(4000);
    let writer = Writer::start(site.members.client(1), "key");
    sleep(Duration::from_millis(1500)).await;
    writer.stop().await;
    assert_eq!(site.stop_leader(0).await, 1);
}

/// The far member has as many entries, and no setting or backoff prevents this transfer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_chooses_by_the_same_rule() {
    for (priorities, expected) in [("m0=9,m1=2,m2=1", 1), ("m0=9,m1=1,m2=2", 2)] {
        let site = with_priorities(3, priorities).await;
        site.disks[0].delay_syncs(8000);
        site.members.client(1).set("key", "").await;
        assert_eq!(site.successor_of(0).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_removed_chooses_by_the_same_rule() {
    let site = with_priorities(3, "m0=9,m1=2,m2=1").await;
    let id = id_of(&site.members.cores[0]).await;
    site.members.client(2).member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    assert_eq!(site.successor_of(0).await, 1);
}

/// During each election the members have no leader for one or two round trips.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_under_load_fail_no_call_that_requires_a_leader() {
    let site = Site::start(3).await;
    site.relays.set(2, FAR);
    let traffic = Traffic::start(&site.members).await;
    for index in (0..3).cycle().take(15) {
        make_leader(&site.members, index).await;
        sleep(Duration::from_millis(500)).await;
    }
    traffic.stop().await;
}
