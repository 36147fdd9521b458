//! What a sidecar shows of the members of a cluster.

use metastore_tests::client::http;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{ANY_DISK, Sidecar};
use serde_json::Value;

use super::{IN_POD, shown};

/// The member at this index in the report. `None`: the sidecar refuses the client that asks too
/// often, or does not know the member yet.
async fn member(sidecar: &Sidecar, index: usize) -> Option<Value> {
    let report: Value = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
    report["cluster"].get(index).cloned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_shows_version_lag_and_trouble_of_every_member() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let own = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let sidecar = Sidecar::start(&members.cores[own], &[]).await;
    for index in 0..3 {
        eventually("the member is in step", LIMIT, async || {
            let member = member(&sidecar, index).await?;
            let is_reported = member["version"] == env!("CARGO_PKG_VERSION") && member["lag"] == 0;
            let is_measured = member["sync_us"].is_u64()
                && member["applied_index"].is_u64()
                && member["round_trip_us"].is_u64() == (index != own);
            (is_reported && is_measured && member["waits_for"].is_null()).then_some(())
        })
        .await;
    }
    eventually("the sidecar names the leader", LIMIT, async || {
        let role = format!("ok (follower of m{})", members.leader().await);
        let health: Value = serde_json::from_str(&sidecar.probe("/health").await.body).ok()?;
        (health["checks"]["raft"] == role.as_str()).then_some(())
    })
    .await;
    let metrics = http::get(&members.cores[own].address(), "/metrics").await.unwrap().body;
    for name in ["etcd_network_peer_sent_bytes_total", "etcd_network_peer_received_bytes_total"] {
        let mut lines = metrics.lines().filter(|line| line.starts_with(name));
        assert!(lines.any(|line| !line.ends_with(" 0")), "no value of {name}");
    }
    members.cores[other].kill();
    eventually("the lost member waits for a connection", LIMIT, async || {
        let member = member(&sidecar, other).await?;
        member["waits_for"].as_str()?.starts_with("a connection: ").then_some(())
    })
    .await;
    let warning = format!("m{other}: there is no connection to it (");
    eventually(&warning, LIMIT, async || {
        sidecar.probe("/health").await.body.contains(&warning).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_headline_counts_the_members_and_names_the_lost_ones() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let own = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let on_host = Sidecar::start(&members.cores[own], &[ANY_DISK]).await;
    let in_pod = Sidecar::start(&members.cores[own], &[ANY_DISK, IN_POD]).await;
    let text = shown(&on_host, &format!("leader m{leader} (")).await;
    assert!(text.contains("next run at the leader"), "{text}");

    members.cores[other].kill();
    let text = shown(&on_host, "; the next failure stops the cluster").await;
    assert!(text.starts_with(&format!("m{own} 2 OF 3 MEMBERS")), "{text}");
    assert!(text.contains(&format!("- m{other}: there is no connection to it")), "{text}");
    assert!(text.contains("#member_unreachable MEMBERS m0"), "the members are right below: {text}");

    members.cores[leader].kill();
    let text = shown(&on_host, "NO QUORUM").await;
    let lost = format!("no contact with m{}, m{}", leader.min(other), leader.max(other));
    assert!(text.contains(&lost) && text.contains("docs/operations/recovery.md"), "{text}");
    assert!(!text.contains("recoverFrom"), "{text}");
    shown(&in_pod, "recoverFrom").await;
}
