//! Requests that are large and put next to nothing. They still take memory while they wait, and
//! space in the raft log.

use std::time::Duration;

use metastore_messages::etcdserverpb::compare::{CompareResult, TargetUnion};
use metastore_tests::client::requests::{
    Operation, branches, bytes, compare, delete, key, put, txn,
};
use metastore_tests::client::{CallResult, Client, TIMEOUT};
use metastore_tests::eventually::eventually;
use metastore_tests::filler::fill_at_once;
use metastore_tests::member::Core;
use metastore_tests::volume::Volume;
use tokio::time::timeout;

const REQUESTS: usize = 400;
/// Resident memory that 400 MB of requests may cost.
const COST_MAX: u64 = 200 << 20;

/// Where a request has its megabyte.
#[derive(Debug, Clone, Copy)]
enum Long {
    DeletedKey,
    ComparedValue,
    ReadKey,
}

impl Long {
    const ALL: [Self; 3] = [Self::DeletedKey, Self::ComparedValue, Self::ReadKey];

    async fn send(self, client: &Client) -> CallResult<()> {
        let long = vec![b'x'; 1_000_000];
        match self {
            Self::DeletedKey => client.delete(delete(long)).await.map(drop),
            Self::ComparedValue => {
                let equal = compare("a", CompareResult::Equal, TargetUnion::Value(bytes(long)));
                client.txn(branches([equal], [put("a", "").op()], [])).await.map(drop)
            }
            Self::ReadKey => client.txn(txn([key(long).op(), delete("a").op()])).await.map(drop),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_entries_that_wait_for_the_disk_take_a_bounded_memory() {
    for long in Long::ALL {
        let Some(volume) = Volume::new(2048, "long entries") else { return };
        let mut core = Core::launch_on(&volume.path().join("data"), &[]);
        core.ready().await;
        let client = core.client();
        let before = core.peak_bytes();
        let _frozen = volume.freeze();
        let mut waiting = Vec::new();
        for _ in 0..REQUESTS {
            let mut call = Box::pin(long.send(&client));
            // One after the other: requests that arrive at the same time have another bound.
            if timeout(Duration::from_millis(10), &mut call).await.is_err() {
                waiting.push(call);
            }
        }
        let cost = core.peak_bytes() - before;
        assert!(cost < COST_MAX, "{long:?}: {} MiB", cost >> 20);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_entries_do_not_fill_the_disk() {
    // Puts need 90 MiB free on this volume, and RocksDB 45 MiB to rewrite files.
    for (long, free_mib) in Long::ALL.into_iter().zip([130, 130, 40]) {
        let Some(volume) = Volume::new(256, "long entries") else { return };
        fill_at_once(&volume.path(), free_mib << 20);
        let mut core = Core::launch_on(&volume.path().join("data"), &[]);
        core.ready().await;
        let client = core.client();
        for _ in 0..REQUESTS {
            if let Err(refused) = long.send(&client).await {
                assert_eq!(
                    refused.message(),
                    "etcdserver: mvcc: database space exceeded",
                    "{long:?}"
                );
            }
        }
        eventually("the log gives its space back", TIMEOUT, async || {
            Long::DeletedKey.send(&client).await.ok()
        })
        .await;
    }
}
