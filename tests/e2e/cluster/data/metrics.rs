//! Which member of a cluster counts what. The numbers are those of etcd for the same requests.

use std::time::Duration;

use metastore_tests::client::requests::{Operation, branches, delete, key, missing, put};
use metastore_tests::cluster::{LIMIT, Members, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{add_voter, id_of};

async fn until(core: &Core, name: &str, holds: impl Fn(u64) -> bool) {
    eventually(name, LIMIT, async || core.metric(name).await.filter(|it| holds(*it))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_counts_writes_and_the_leader_counts_expiries_and_late_heartbeats() {
    const EXPIRED: &str = "etcd_debugging_server_lease_expired_total";
    const LATE: &str = "etcd_server_heartbeat_send_failures_total";
    let members = Members::start(3, &[]).await;
    let client = members.client(0);
    client.txn(branches([missing("a")], [put("a", "1").op(), key("a").op()], [])).await.unwrap();
    client.delete(delete("a")).await.unwrap();
    client.granted(1).await;
    let mut expired = 0;
    for (index, core) in members.cores.iter().enumerate() {
        until(core, "etcd_debugging_lease_revoked_total", |count| count == 1).await;
        let own = u64::from(index == 0);
        for (name, expected) in [("put", 1), ("delete", 1), ("range", 1 + own), ("txn", own)] {
            until(core, &format!("etcd_mvcc_{name}_total"), |count| count == expected).await;
        }
        expired += core.metric::<u64>(EXPIRED).await.unwrap();
    }
    assert!(expired <= 1, "{expired} members have counted the expiry");

    let leader = &members.cores[members.leader().await];
    until(leader, EXPIRED, |count| count == 1).await;
    let before: u64 = leader.metric(LATE).await.unwrap();
    leader.pause();
    // More than two heartbeat intervals, and less than an election timeout.
    tokio::time::sleep(Duration::from_millis(300)).await;
    leader.resume();
    until(leader, LATE, |count| count >= before + 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_for_a_new_member_is_counted() {
    let mut members = Members::start(2, &[]).await;
    members.list.extend(list(3).pop());
    add_voter(&mut members).await;
    let to = format!("{{To=\"{:x}\"}}", id_of(&members.cores[2]).await);
    let mut sums = [0, 0];
    for core in &members.cores[..2] {
        for (sum, name) in sums.iter_mut().zip(["success", "inflights_total"]) {
            let name = format!("etcd_network_snapshot_send_{name}{to}");
            *sum += core.metric::<u64>(&name).await.unwrap_or(0);
        }
    }
    assert_eq!(sums, [1, 0]);
}
