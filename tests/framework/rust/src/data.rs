//! Fills a store quickly with test data, and observes core's progress.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::KeyValue;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinSet;

use crate::client::http;
use crate::client::requests::{Operation, prefix, put, txn};
use crate::client::{CallResult, Client, numbered};
use crate::eventually::eventually;
use crate::member::Core;

/// Writers, each with one transaction under way.
const WRITERS: usize = 4;
/// 128 puts, the default limit of operations in a transaction.
const TXN_PUTS: usize = 128;
/// Small values share a transaction, up to 128 KiB in total.
const TXN_BYTES: usize = 128 << 10;
const NOISE_BYTES: usize = 1 << 20;
const SOON: Duration = Duration::from_secs(40);

/// Incompressible values, selected by number. Each is a slice of one random buffer, so it needs no
/// allocation.
#[derive(Debug, Clone)]
pub struct Values {
    noise: Bytes,
    bytes: usize,
}

impl Values {
    pub fn of(bytes: usize) -> Self {
        let mut noise = vec![0; NOISE_BYTES + bytes];
        StdRng::seed_from_u64(1).fill_bytes(&mut noise);
        Self { noise: noise.into(), bytes }
    }

    pub fn get(&self, number: usize) -> Bytes {
        let from = number * (self.bytes + 1) % NOISE_BYTES;
        self.noise.slice(from..from + self.bytes)
    }

    /// Puts these numbers below `name`, each with the lease that `lease_of` returns.
    pub async fn fill(
        &self,
        client: &Client,
        name: &str,
        numbers: Range<usize>,
        lease_of: impl Fn(usize) -> i64,
    ) {
        self.try_fill(client, name, numbers, lease_of).await.expect("free space for the values");
    }

    /// The same, up to the first refusal. Small values share a transaction.
    pub async fn try_fill(
        &self,
        client: &Client,
        name: &str,
        numbers: Range<usize>,
        lease_of: impl Fn(usize) -> i64,
    ) -> CallResult<()> {
        let mut txns = JoinSet::new();
        let together = (TXN_BYTES / self.bytes).clamp(1, TXN_PUTS);
        for first in numbers.clone().step_by(together) {
            let puts = (first..numbers.end.min(first + together)).map(|number| {
                let lease = lease_of(number);
                pb::PutRequest { lease, ..put(numbered(name, number), self.get(number)) }.op()
            });
            let client = client.clone();
            let request = txn(puts);
            txns.spawn(async move { client.txn(request).await });
            if txns.len() == WRITERS {
                txns.join_next().await.expect("there are some").expect("it does not panic")?;
            }
        }
        txns.join_all().await.into_iter().try_for_each(|result| result.map(drop))
    }

    #[track_caller]
    pub fn assert_is(&self, kv: &KeyValue, name: &str, number: usize) {
        assert_eq!(kv.key, numbered(name, number));
        assert!(kv.value == self.get(number), "the value of {name}/{number} is another");
    }
}

/// The store's table files, with their sizes.
pub fn tables(core: &Core) -> BTreeMap<OsString, u64> {
    let files = std::fs::read_dir(core.data().join("state")).unwrap().flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|it| it == "sst"));
    tables.filter_map(|file| Some((file.file_name(), file.metadata().ok()?.len()))).collect()
}

/// The MANIFEST that RocksDB uses.
pub fn manifest(core: &Core) -> PathBuf {
    let state = core.data().join("state");
    state.join(std::fs::read_to_string(state.join("CURRENT")).unwrap().trim_end())
}

/// 0 if the file has just been replaced.
pub fn manifest_bytes(core: &Core) -> u64 {
    manifest(core).metadata().map_or(0, |file| file.len())
}

/// The number of keys below a name.
pub async fn count(client: &Client, name: &str) -> i64 {
    let counting = pb::RangeRequest { count_only: true, ..prefix(name) };
    client.range(counting).await.expect("a count").count
}

/// Waits until something is committed that is not applied yet: core is in the middle of it.
pub async fn in_the_middle(core: &Core) {
    eventually("something is being applied", SOON, async || {
        let metrics = http::get(&core.address(), "/metrics").await.ok()?.body;
        let number = |name: &str| -> Option<f64> {
            metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
        };
        let committed = number("etcd_server_proposals_committed_total ")?;
        (committed > number("etcd_server_proposals_applied_total ")?).then_some(())
    })
    .await;
}
