//! Transfers to a higher priority and away from a degraded leader, and what suspends them. The
//! tests with `Site::start` have the real waits.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::backups::remote::report;
use metastore_tests::cluster::{LIMIT, Writer};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Sidecar, free_port};
use metastore_tests::operator::{logged, make_leader};
use metastore_tests::skip::skip;
use tokio::time::{Instant, sleep};

use super::site::{FAR, FAST_MINUTE, MINUTE, Site};
use super::traffic::Traffic;
use crate::harness::throttle::Throttle;

/// Returns `METASTORE_LEADER_PRIORITY` for a cluster that prefers this member.
fn prefer(index: usize) -> String {
    format!("METASTORE_LEADER_PRIORITY=m{index}=1\n")
}

/// Every member's page has the event, although its sidecar starts only now.
async fn assert_event(site: &Site, expected: &str) {
    for core in &site.members.cores {
        let sidecar = Sidecar::start(core, &[]).await;
        eventually(expected, LIMIT, async || {
            let events = report(&sidecar).await["events"].as_array()?.clone();
            events
                .into_iter()
                .find(|event| event["kind"] == "transfer" && event["text"] == expected)
        })
        .await;
    }
}

/// An election may choose either voter, so the test kills leaders until the far member wins.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_near_member_leads_within_two_minutes_of_a_killed_leaders_return() {
    let mut site = Site::start(3).await;
    site.relays.set(2, FAR);
    site.configure("METASTORE_LEADER_PRIORITY=m0=10,m1=10").await;
    let mut leader = site.members.leader().await;
    let killed = loop {
        let killed = Instant::now();
        site.members.cores[leader].kill();
        let successor = site.successor_of(leader).await;
        site.members.cores[leader].restart().await;
        site.members.assert_same_history().await;
        if successor == 2 {
            break killed;
        }
        leader = successor;
    };
    let returned = Instant::now();
    site.assert_stays(2, (MINUTE * 3 / 4).saturating_sub(killed.elapsed())).await;
    let traffic = Traffic::start(&site.members).await;
    let near = async || Some(site.members.leader().await).filter(|leader| *leader != 2);
    let near = eventually("a near member leads", 2 * MINUTE - returned.elapsed(), near).await;
    eprintln!("m{near} leads after {:.0?}", returned.elapsed());
    site.assert_stays(near, Duration::from_secs(10)).await;
    traffic.stop().await;
    assert_eq!(site.transfers(2, "priority").await, 1);
    let because = "because the new leader has a higher priority";
    logged(&site.members.cores[2], &format!("transfers the leadership, {because}")).await;
    assert_event(&site, &format!("m2 asked m{near} to lead, {because}")).await;
}

/// `m0` leads, has the highest priority, and becomes slow now. The far member is no better.
async fn steps_aside(site: &Site, reason: &str, because: &str) {
    let writer = Writer::start(site.members.client(1), "key");
    let began = Instant::now();
    site.assert_stays(0, MINUTE).await;
    site.members.until_leads(1, MINUTE).await;
    eprintln!("m1 leads after {:.0?}", began.elapsed());
    eprintln!("writes, and the longest: {:.0?}", writer.stop().await);
    assert_eq!(site.transfers(0, reason).await, 1);
    assert_event(site, &format!("m0 asked m1 to lead, because {because}")).await;
}

/// A requested transfer would suspend the voluntary ones for five minutes, so this uses stops.
async fn led_by_m0() -> Site {
    let mut site = Site::start(3).await;
    site.relays.set(2, FAR);
    site.configure(&prefer(0)).await;
    let leader = site.members.leader().await;
    if leader != 0 {
        site.members.assert_same_history().await;
        assert_eq!(site.stop_leader(leader).await, 0);
        site.members.cores[leader].restart().await;
    }
    site
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_slow_disk_steps_aside() {
    let site = led_by_m0().await;
    site.disks[0].delay_syncs(300);
    steps_aside(&site, "slow_disk", "the old leader's disk is far slower").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_leader_steps_aside() {
    let mut site = led_by_m0().await;
    let Some(_throttle) = Throttle::new(site.members.cores[0].process().pid(), 2) else {
        return skip("a cgroup with a CPU limit");
    };
    steps_aside(&site, "cpu_throttled", "the old leader's CPU is throttled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn priorities_work_if_all_disks_are_slow() {
    let mut site = Site::start_fast(3).await;
    site.disks.iter().for_each(|disk| disk.delay_syncs(300));
    let leader = site.members.leader().await;
    let traffic = Traffic::start(&site.members).await;
    // By then all members have sustained their figures.
    site.assert_stays(leader, MINUTE * 3 / 4).await;
    site.configure(&prefer((leader + 1) % 3)).await;
    site.members.until_leads((leader + 1) % 3, LIMIT).await;
    traffic.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_on_equally_slow_disks_moves_no_leadership() {
    let mut site = Site::start_fast(3).await;
    site.disks.iter().for_each(|disk| disk.delay_syncs(150));
    let leader = site.members.leader().await;
    let writer = Writer::start(site.members.client(leader), "key");
    site.assert_stays(leader, MINUTE * 3 / 4).await;
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        site.members.cores[follower].stop().await;
        site.members.cores[follower].restart().await;
        site.assert_stays(leader, 4 * FAST_MINUTE).await;
    }
    writer.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reloaded_priority_moves_the_leadership() {
    let mut site = Site::start_fast(3).await;
    let preferred = (site.members.leader().await + 1) % 3;
    site.configure(&prefer(preferred)).await;
    site.members.until_leads(preferred, LIMIT).await;
}

/// Each transfer is begun by another member, which knows of the one before only from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backoff_holds_in_the_whole_cluster_and_doubles() {
    let mut site = Site::start_fast(3).await;
    let mut leader = site.members.leader().await;
    let mut earliest = Instant::now();
    for minutes in [5, 10, 0] {
        let preferred = (leader + 1) % 3;
        site.configure(&prefer(preferred)).await;
        let mut last_seen = Instant::now();
        eventually("the preferred member leads", 2 * MINUTE, async || {
            let asked = Instant::now();
            let has_moved = site.members.leader().await == preferred;
            last_seen = if has_moved { last_seen } else { asked };
            has_moved.then_some(())
        })
        .await;
        assert!(Instant::now() >= earliest, "{:?} too early", earliest - Instant::now());
        if minutes == 0 {
            logged(&site.members.cores[leader], "is postponed until the backoff has ended").await;
        }
        // The backoff begins with the transfer, which lasts at most an election timeout.
        earliest = last_seen + minutes * FAST_MINUTE - Duration::from_secs(1);
        site.members.cores[leader].kill();
        site.members.cores[leader].restart().await;
        leader = preferred;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_transfer_stays_for_five_minutes_although_the_old_leader_is_killed() {
    let mut site = Site::start_fast(3).await;
    let preferred = site.members.leader().await;
    let other = (preferred + 1) % 3;
    site.configure(&prefer(preferred)).await;
    let requested = Instant::now();
    make_leader(&site.members, other).await;
    site.members.cores[preferred].kill();
    site.members.cores[preferred].restart().await;
    site.members.until_leads(preferred, LIMIT).await;
    assert!(requested.elapsed() >= 5 * FAST_MINUTE, "{:?}", requested.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_transfer_to_a_distant_member_of_equal_priority_stays() {
    let site = Site::start_fast(3).await;
    site.relays.set(2, FAR);
    make_leader(&site.members, 2).await;
    site.assert_stays(2, 10 * FAST_MINUTE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_and_a_change_of_members_suspend_the_transfers() {
    let mut site = Site::start_fast(3).await;
    let leader = site.members.leader().await;
    let preferred = (leader + 1) % 3;
    site.configure(&(prefer(preferred) + "METASTORE_AUTO_MOVE_LEADER=false")).await;
    site.assert_stays(leader, 4 * FAST_MINUTE).await;

    let client = site.members.client(leader);
    let peer_ur_ls = vec![format!("http://127.0.0.1:{}", free_port())];
    let added = client.member_add(pb::MemberAddRequest { peer_ur_ls, is_learner: true }).await;
    site.configure(&prefer(preferred)).await;
    site.assert_stays(leader, 4 * FAST_MINUTE).await;
    logged(&site.members.cores[leader], "is postponed until every added member has joined").await;

    let id = added.unwrap().member.unwrap().id;
    client.member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    site.members.until_leads(preferred, LIMIT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelt_name_is_reported_and_a_wrong_number_keeps_the_old_settings() {
    let mut site = Site::start_fast(3).await;
    site.configure("METASTORE_LEADER_PRIORITY=m0=1,m9=2").await;
    let sidecar = Sidecar::start(&site.members.cores[1], &[]).await;
    let advice = "names that no member has, which have no effect: m9;";
    let is_shown = async || report(&sidecar).await.to_string().contains(advice).then_some(());
    eventually(advice, LIMIT, is_shown).await;
    site.members.until_leads(0, LIMIT).await;

    site.write_settings("METASTORE_LEADER_PRIORITY=m0=high,m1=5");
    logged(&site.members.cores[1], "the old ones stay in effect").await;
    sleep(5 * FAST_MINUTE).await;
    site.assert_stays(0, 2 * FAST_MINUTE).await;
}
