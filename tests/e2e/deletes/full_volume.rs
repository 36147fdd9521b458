//! A volume three quarters full of large values, and everything is deleted.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{Operation, delete_span, prefix, prefix_end, txn};
use metastore_tests::client::{CallResult, Client};
use metastore_tests::cluster::LIMIT;
use metastore_tests::data::{Values, count, in_the_middle};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::volume::Volume;
use pb::alarm_request::AlarmAction;
use tokio::task::JoinSet;

const VOLUME_MIB: u64 = 1024;
const VALUE_BYTES: usize = 100_000;
const VALUES: usize = 7_500;
/// More than core lets in beside them.
const AGAIN: usize = 1_500;
/// Keys beside them, which stay.
const KEPT: usize = 50;
const LEASES: usize = 1_000;
/// Far beyond the test.
const TTL: i64 = 3_600;
/// Half of what the default pod has: a debug build needs some 200 MiB.
const MEMORY_MAX: u64 = 256 << 20;

/// What deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum By {
    DeleteRange,
    Txn,
    Leases(usize),
}

impl By {
    async fn grant(self, client: &Client) -> Vec<i64> {
        let Self::Leases(number) = self else { return vec![0] };
        let mut leases = Vec::new();
        for _ in 0..number {
            leases.push(client.granted(TTL).await);
        }
        leases
    }

    async fn delete(self, client: &Client, leases: &[i64]) -> CallResult<()> {
        let all = delete_span("k/", prefix_end(b"k/"));
        match self {
            Self::DeleteRange => client.delete(all).await.map(drop),
            Self::Txn => client.txn(txn([all.op()])).await.map(drop),
            Self::Leases(_) => revoke(client, leases).await,
        }
    }
}

/// Revokes all of them at once. Those that a member revoked before it was killed are gone.
async fn revoke(client: &Client, leases: &[i64]) -> CallResult<()> {
    let mut revoked = JoinSet::new();
    for id in leases.iter().copied() {
        let client = client.clone();
        revoked.spawn(async move { client.revoke(pb::LeaseRevokeRequest { id }).await });
    }
    for result in revoked.join_all().await {
        match result {
            Err(status) if status.code() != tonic::Code::NotFound => return Err(status),
            _ => {}
        }
    }
    Ok(())
}

/// Begins the delete, kills core in its middle and starts it again. Returns its peak memory.
async fn cut(core: &mut Core, by: By, leases: &[i64]) -> u64 {
    let client = core.client();
    // It may be done before it is seen to be under way.
    tokio::select! {
        done = by.delete(&client, leases) => done.expect("a delete"),
        () = in_the_middle(core) => {}
    }
    let peak = core.peak_bytes();
    core.kill();
    core.restart().await;
    peak
}

async fn assert_others_stay(client: &Client, values: &Values) {
    let kept = client.range(prefix("kept/")).await.expect("a range").kvs;
    assert_eq!(kept.len(), KEPT);
    kept.iter().enumerate().for_each(|(number, kv)| values.assert_is(kv, "kept", number));
}

async fn everything_is_deleted(by: By) {
    let Some(volume) = Volume::new(VOLUME_MIB, "a delete of a full volume") else { return };
    let mut core = Core::launch_on(&volume.path().join("data"), &[]);
    core.ready().await;
    let client = core.client();
    let values = Values::of(VALUE_BYTES);
    let leases = by.grant(&client).await;
    values.fill(&client, "kept", 0..KEPT, |_| 0).await;
    let lease_of = |number: usize| leases[number % leases.len()];
    if let Err(refused) = values.try_fill(&client, "k", 0..VALUES, lease_of).await {
        // Enough if their copies do not fit beside them.
        let keys = count(&client, "k/").await as usize;
        assert!(keys > VALUES / 2, "after {keys} keys: {refused}");
    }

    let peak = cut(&mut core, by, &leases).await;
    let client = core.client();
    // What was committed is done by now; some of many leases may not have got so far.
    if matches!(by, By::Leases(_)) {
        by.delete(&client, &leases).await.expect("a revocation");
    }
    assert_eq!(count(&client, "k/").await, 0, "{by:?}");
    assert_others_stay(&client, &values).await;
    let peak = peak.max(core.peak_bytes());
    assert!(peak < MEMORY_MAX, "{by:?}: {} MiB of memory", peak >> 20);

    // And the space comes back. If the values have raised the alarm, core clears it.
    client.compact_to(client.revision().await).await;
    let alarms = async || client.alarms(AlarmAction::Get, pb::AlarmType::None).await;
    eventually("no alarm is raised", LIMIT, async || alarms().await.is_empty().then_some(())).await;
    values.fill(&client, "k", 0..AGAIN, |_| 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_deletes_a_full_volume() {
    everything_is_deleted(By::DeleteRange).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_deletes_a_full_volume() {
    everything_is_deleted(By::Txn).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_deletes_a_full_volume() {
    everything_is_deleted(By::Leases(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_leases_delete_a_full_volume() {
    everything_is_deleted(By::Leases(LEASES)).await;
}
