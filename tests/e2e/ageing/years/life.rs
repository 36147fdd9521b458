//! The events of a quiet and of a busy life. The live data keeps its size.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::bucket::LIMIT;
use metastore_tests::client::requests::{delete, key, put, watch};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, numbered};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::operator::make_leader;
use metastore_tests::rounds::seconds;

use super::growth::{growing, measure};
use super::pod::Pod;
use crate::state::checkpoint;
use crate::{CORE_MIB, SIDECAR_MIB};

const SECONDS: u64 = 540;
/// Retention must have reached its steady state before the last third.
const SHIFT_MIN_S: i64 = 3 * 3600;
/// How much longer a slow machine may take for that shift of the clocks.
const OVERTIME: Duration = Duration::from_secs(600);
/// The number of keys with each size of values.
const KEYS: usize = 200;
/// A prime number, so that samples fall on all phases of RocksDB's cycles.
const ROUNDS_PER_SAMPLE: usize = 13;
const ROUNDS_PER_ELECTION: usize = 24;

/// A round is the time between two compactions of the history. It ends with a flush.
struct Life {
    rounds_per_day: usize,
    /// Of each size of values, in a round.
    puts: usize,
    /// One size is stored in its row, and a busy life also has one that is stored apart.
    values: Vec<Values>,
    /// Clients in a round that connect, watch, and hold a key with a lease.
    sessions: usize,
    /// Whether each compaction frees space, as it does after hundreds of megabytes.
    frees_space: bool,
}

#[tokio::test]
#[ignore = "takes ten minutes: make test-ageing"]
async fn a_quiet_member_costs_no_more_with_age() {
    let values = vec![Values::of(100)];
    age(&Life { rounds_per_day: 24, puts: 5, values, sessions: 1, frees_space: false }).await;
}

#[tokio::test]
#[ignore = "takes ten minutes: make test-ageing"]
async fn a_busy_member_costs_no_more_with_age() {
    let values = vec![Values::of(500), Values::of(5000)];
    age(&Life { rounds_per_day: 288, puts: 50, values, sessions: 5, frees_space: true }).await;
}

async fn age(life: &Life) {
    let young_start = life.begin().await.cost_of_start().await;
    let mut pod = life.begin().await;
    let client = pod.core().client();
    let end = Instant::now() + Duration::from_secs(seconds(SECONDS));
    let mut samples = Vec::new();
    let mut rounds = 0;
    while Instant::now() < end || pod.shift_s <= SHIFT_MIN_S && end.elapsed() < OVERTIME {
        life.round(&pod, &client, rounds).await;
        pod.shift_clocks();
        rounds += 1;
        if rounds % ROUNDS_PER_SAMPLE == 0 {
            samples.push(measure(&mut pod).await);
        }
    }

    let days = rounds as f64 / life.rounds_per_day as f64;
    let backups = pod.sidecar.output().matches("a backup is stored").count();
    eprintln!("{rounds} compactions and flushes: {days:.0} days");
    eprintln!("{} leases, connections and watches: {days:.0} days", rounds * life.sessions);
    eprintln!("{0} elections: {0} days", rounds / ROUNDS_PER_ELECTION);
    eprintln!("{backups} backups with retention: {} days", backups / 24);
    eprintln!("the clocks were shifted by {} hours", pod.shift_s / 3600);
    let growing = growing(&samples, days);
    let peaks_mib = [pod.core().peak_bytes() >> 20, pod.sidecar.process().peak_bytes() >> 20];
    eprintln!("the peaks of core and the sidecar: {peaks_mib:?} MiB");
    pod.sidecar.process().stop().await;
    let old_start = pod.cost_of_start().await;
    eprintln!("CPU time of a start: {young_start:?} when young, {old_start:?} now");

    assert!(growing.is_empty(), "these grow with age: {growing:?}");
    assert!(peaks_mib[0] < CORE_MIB && peaks_mib[1] < SIDECAR_MIB);
    assert!(old_start <= (2 * young_start).max(Duration::from_secs(1)));
    assert!(pod.shift_s > SHIFT_MIN_S, "retention has had too little time to delete anything");
    pod.members.assert_same_history().await;
    pod.verify_backups().await;
}

impl Life {
    async fn begin(&self) -> Pod {
        let pod = Pod::start().await;
        for (size, values) in self.values.iter().enumerate() {
            values.fill(&pod.core().client(), &size.to_string(), 0..KEYS, |_| 0).await;
        }
        pod
    }

    async fn round(&self, pod: &Pod, client: &Client, round: usize) {
        let revision = client.set(numbered("jobs", round + 1), "").await;
        client.delete(delete(numbered("jobs", round))).await.unwrap();
        let first = round * self.puts % KEYS;
        for (size, values) in self.values.iter().enumerate() {
            values.fill(client, &size.to_string(), first..first + self.puts, |_| 0).await;
        }
        let compact = async |revision, physical| {
            client.compact(pb::CompactionRequest { revision, physical }).await.unwrap();
        };
        let sessions = join_all((0..self.sessions).map(|_| session(pod.core().client())));
        if self.frees_space {
            // Core may notice a physical compaction only after a second, or at the next compaction.
            let next = async {
                sessions.await;
                let older = pb::RangeRequest { revision: revision - 1, ..key("jobs") };
                let is_compacted = async || client.range(older.clone()).await.err();
                eventually("the history is compacted", LIMIT, is_compacted).await;
                compact(revision + 1, false).await;
            };
            tokio::join!(compact(revision, true), next);
        } else {
            tokio::join!(sessions, compact(revision, false), checkpoint(pod.core()));
        }
        if round.is_multiple_of(ROUNDS_PER_ELECTION) {
            make_leader(&pod.members, round / ROUNDS_PER_ELECTION % 3).await;
        }
    }
}

async fn session(client: Client) {
    let lease = client.granted(60).await;
    let key = format!("sessions/{lease:x}");
    let mut watching = Watching::one(&client, watch(&key)).await;
    client.put(pb::PutRequest { lease, ..put(&key, "") }).await.unwrap();
    client.keep_alive(&[lease]).await.unwrap();
    client.revoke(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
    watching.events(2).await;
}
