//! `status --may-stop` refuses exactly the stops that would cost the quorum.

use std::time::Duration;

use metastore_tests::backups::remote::report;
use metastore_tests::cluster::{LIMIT, Members, list};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::Sidecar;
use metastore_tests::operator::{add_voter, announce, first_of, launch_next, make_leader};
use metastore_tests::relay::Network;
use tokio::time::{Instant, sleep};

use super::site::{MINUTE, Plan, Site, until};

const LONG_ELECTIONS: &[(&str, &str)] =
    &[("METASTORE_ELECTION_TIMEOUT", "12s"), ("METASTORE_HEARTBEAT_INTERVAL", "1s")];

fn is_stalled(found: &[serde_json::Value]) -> bool {
    found.iter().any(|finding| finding["kind"] == "member_stalled")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_member_may_stop_right_after_another_one_has_died() {
    let site = Site::start(Plan::default()).await;
    let text = site.may_stop(1, 0).await;
    assert_eq!(text, "m1 may be stopped: the other voters are a quorum");
    assert_eq!(site.status(1, "--check").await.0, 0);

    // A paused process closes no connection, like a host that has lost its power.
    site.members.cores[2].pause();
    for index in [1, 0] {
        let (code, text) = site.status(index, "--may-stop").await;
        assert!(code == 1 && text.contains("must not be stopped"), "{text}");
    }
    assert_eq!(site.status(2, "--may-stop").await.0, 1, "a silent core may still vote");
    site.members.cores[2].resume();
    site.may_stop(0, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beside_a_member_that_receives_no_entries_only_that_member_may_stop() {
    let site = Site::start(Plan::default()).await;
    // From then on the leader has the facts of m2.
    site.may_stop(0, 0).await;
    site.relays.set(2, Network { piece_bytes_max: 1400, ..Network::WHOLE });
    until(&site.sidecars[1], "a stalled member", Instant::now() + MINUTE, is_stalled).await;
    for index in [0, 1] {
        let (code, text) = site.status(index, "--may-stop").await;
        assert!(code == 1 && text.contains("the quorum needs it, because m2"), "{text}");
        // The rollout controller reads this list, because such a pod may be ready.
        let report = report(&site.sidecars[index]).await;
        assert_eq!(report["may_stop"]["impaired"], serde_json::json!(["m2"]), "at m{index}");
    }
    site.may_stop(2, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_beside_an_expired_certificate_stops_before_the_leader() {
    let mut site = Site::start(Plan { has_tls: true, ..Plan::default() }).await;
    site.certify(2, Duration::from_secs(10));
    let has_expired =
        |found: &[serde_json::Value]| found.iter().any(|it| it["kind"] == "certificate_expired");
    until(&site.sidecars[0], "an expired certificate", Instant::now() + MINUTE, has_expired).await;
    assert!(site.may_stop(1, 0).await.contains("warning: a certificate has expired"));
    site.members.cores[1].stop().await;
    site.members.cores[1].restart().await;

    eventually("the leader names the missing link", LIMIT, async || {
        let (code, text) = site.status(0, "--may-stop").await;
        assert_eq!(code, 1, "{text}");
        text.contains("and another remaining voter does not work").then_some(())
    })
    .await;
    for index in 0..3 {
        eventually("the member names the certificate", LIMIT, async || {
            let (code, text) = site.status(index, "--check").await;
            (code == 1 && text.contains("- m2: ") && text.contains("expired")).then_some(())
        })
        .await;
    }
    // The leader and m2 are a quorum, although m1 does not reach m2.
    site.may_stop(1, 0).await;
    site.certify(2, 100_000 * MINUTE);
    site.may_stop(0, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_survivor_may_stop_during_an_election_with_a_long_timeout() {
    let mut members = Members::start(3, LONG_ELECTIONS).await;
    make_leader(&members, 0).await;
    let sidecar = Sidecar::start(&members.cores[1], &[]).await;
    let is_allowed = async || report(&sidecar).await["may_stop"]["allowed"] == true;
    eventually("m1 may stop", LIMIT, async || is_allowed().await.then_some(())).await;
    members.cores[0].kill();
    eventually("m1 must stay", LIMIT, async || (!is_allowed().await).then_some(())).await;
    throughout("m1 must stay", Duration::from_secs(30), async || {
        sleep(Duration::from_millis(250)).await;
        !is_allowed().await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lacks_entries_may_not_stop_while_an_election_needs_its_vote() {
    let mut site = Site::start(Plan { core: LONG_ELECTIONS, ..Plan::default() }).await;
    site.relays.set(2, Network { piece_bytes_max: 1400, ..Network::WHOLE });
    until(&site.sidecars[1], "a stalled member", Instant::now() + MINUTE, is_stalled).await;
    site.may_stop(2, 0).await;
    site.members.cores[0].kill();
    let (code, text) = site.status(2, "--may-stop").await;
    assert_eq!(code, 1, "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_may_stop_and_so_may_one_or_two_voters_with_a_warning() {
    let allowed = async |sidecar: &Sidecar, part: &str| {
        eventually(part, LIMIT, async || {
            let (code, text) = sidecar.status("--may-stop").await;
            (code == 0 && text.contains(part)).then_some(())
        })
        .await;
    };
    let mut members = first_of(list(3), &[]).await;
    let first = Sidecar::start(&members.cores[0], &[]).await;
    allowed(&first, "warning: a cluster of one or two voters").await;
    add_voter(&mut members).await;
    allowed(&first, "warning: a cluster of one or two voters").await;
    announce(&members, true).await;
    launch_next(&mut members);
    let learner = Sidecar::start(&members.cores[2], &[]).await;
    allowed(&learner, "m2 may be stopped: it is not a voter").await;
}
