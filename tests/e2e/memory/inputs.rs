//! Legal requests that are small, but expensive to apply or to hold. All keys are below `k/`.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    Operation, delete_span, key, missing, prefix_end, put, txn,
};
use metastore_tests::client::{CallResult, Client, numbered, revision};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use tonic::Code;

use crate::container::STEP_TIMEOUT;

/// The default limit of operations in a transaction.
const TXN_OPERATIONS: usize = 128;
const TXN_BYTES: usize = 512 << 10;
const WRITERS: usize = 4;
const GRANTS_AT_ONCE: usize = 512;
/// Core must not refuse a grant below this number of leases.
const LEASES_ALLOWED: usize = 1_000_000;
pub(crate) const DAY_SECONDS: i64 = 24 * 3600;
const OLD_LEASE: i64 = 1;
pub(crate) const NEW_LEASE: i64 = 2;

/// `METASTORE_TESTS_SCALE`.
pub(crate) fn scale() -> f64 {
    std::env::var("METASTORE_TESTS_SCALE").map_or(1.0, |given| given.parse().unwrap())
}

pub(crate) fn scaled(usual: usize) -> usize {
    ((usual as f64 * scale()) as usize).max(2)
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Input {
    /// One transaction deletes 128 prefixes, each with this many keys of 1,500 bytes.
    SmallPrefixes { keys_each: usize },
    /// One transaction moves values of 1.5 MB to another lease, with `ignore_value`.
    MovedValues { values: usize },
    /// A lease is revoked whose keys alternate with the short keys of another lease.
    ScatteredLease { keys: usize, key_bytes: usize },
    /// Leases are granted, up to this number or to the limit. The first get a key each.
    ManyLeases { leases: usize },
    /// Keys are put. Those of a group differ only at their end, and all compress well.
    LongKeys { keys: usize, key_bytes: usize, group: usize },
}

impl Input {
    pub(crate) fn small_prefixes() -> Self {
        Self::SmallPrefixes { keys_each: scaled(1000) }
    }

    pub(crate) fn moved_values() -> Self {
        Self::MovedValues { values: scaled(128) }
    }

    pub(crate) fn lease_with_many_keys() -> Self {
        Self::ScatteredLease { keys: scaled(500_000), key_bytes: 78 }
    }

    pub(crate) fn lease_with_long_keys() -> Self {
        Self::ScatteredLease { keys: scaled(100_000), key_bytes: 2000 }
    }

    /// Ten times this number is beyond the default limit, and takes minutes to grant.
    pub(crate) fn many_leases() -> Self {
        Self::ManyLeases { leases: scaled(225_000) }
    }

    pub(crate) fn keys_beyond_the_default_limit() -> Self {
        Self::LongKeys { keys: scaled(3000), key_bytes: 100_000, group: usize::MAX }
    }

    pub(crate) fn longest_keys_in_pairs() -> Self {
        Self::LongKeys { keys: scaled(20_000), key_bytes: 16 << 10, group: 2 }
    }

    /// The settings without which core would refuse the input.
    pub(crate) fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::LongKeys { key_bytes, .. } if key_bytes > 16 << 10 => {
                &[("METASTORE_MAX_KEY_BYTES", "128KiB")]
            }
            _ => &[],
        }
    }

    /// The number of keys that [`Self::perform`] changes, each with one event.
    pub(crate) fn changes(self) -> usize {
        match self {
            Self::SmallPrefixes { keys_each } => TXN_OPERATIONS * keys_each,
            Self::MovedValues { values } => values,
            Self::ScatteredLease { keys, .. } | Self::LongKeys { keys, .. } => keys,
            Self::ManyLeases { leases } => leases.min(1000),
        }
    }

    /// Whether [`Self::perform`] sends a single entry, which makes one revision.
    pub(crate) fn is_one_entry(self) -> bool {
        !matches!(self, Self::ManyLeases { .. } | Self::LongKeys { .. })
    }

    pub(crate) fn deletes(self) -> bool {
        matches!(self, Self::SmallPrefixes { .. } | Self::ScatteredLease { .. })
    }

    /// The changed key with this number. The keys ascend with their numbers.
    pub(crate) fn key(self, number: usize) -> Bytes {
        match self {
            Self::SmallPrefixes { keys_each } => {
                numbered(&format!("k/{:03}", number / keys_each), number)
            }
            Self::MovedValues { .. } | Self::ManyLeases { .. } => numbered("k", number),
            Self::ScatteredLease { key_bytes, .. } => {
                padded(&numbered("k", number), key_bytes, b"")
            }
            Self::LongKeys { key_bytes, group, .. } => {
                padded(&numbered("k", number / group), key_bytes, &numbered("", number))
            }
        }
    }

    /// Stores what [`Self::perform`] will change.
    pub(crate) async fn prepare(self, client: &Client) {
        for lease in [OLD_LEASE, NEW_LEASE] {
            grant(client, lease).await.expect("a lease");
        }
        let numbers = 0..self.changes();
        match self {
            Self::SmallPrefixes { .. } => {
                let values = Values::of(1500);
                create(client, numbers.map(|it| leased(self.key(it), values.get(it), 0))).await;
            }
            Self::MovedValues { .. } => {
                let values = Values::of(1_500_000);
                let puts = numbers.map(|it| leased(self.key(it), values.get(it), OLD_LEASE));
                create(client, puts).await;
            }
            Self::ScatteredLease { .. } => {
                let pair = |number| {
                    let neighbour = padded(&numbered("k", number), 78, b"z");
                    let own = leased(self.key(number), Bytes::new(), OLD_LEASE);
                    [own, leased(neighbour, Bytes::new(), NEW_LEASE)]
                };
                create(client, numbers.flat_map(pair)).await;
            }
            Self::ManyLeases { .. } | Self::LongKeys { .. } => {}
        }
    }

    /// Sends the expensive requests, and waits until this member has applied them.
    pub(crate) async fn perform(self, client: &Client) {
        let numbers = 0..self.changes();
        match self {
            Self::ManyLeases { leases } => {
                grant_many(client, leases).await;
                let lease_of = |number| NEW_LEASE + 1 + number as i64;
                create(client, numbers.map(|it| leased(self.key(it), "".into(), lease_of(it))))
                    .await;
            }
            Self::LongKeys { .. } => {
                create(client, numbers.map(|it| leased(self.key(it), "value".into(), 0))).await;
            }
            _ => {
                let before = newest_revision(client).await;
                // The call may time out while its entry is being applied.
                if let Err(error) = self.send_entry(client).await {
                    assert!(is_transient(&error), "{error:?}");
                }
                let is_applied = async || (newest_revision(client).await > before).then_some(());
                eventually("the entry is applied", STEP_TIMEOUT, is_applied).await;
            }
        }
    }

    pub(crate) async fn send_entry(self, client: &Client) -> CallResult<()> {
        match self {
            Self::SmallPrefixes { .. } => {
                let prefixes = (0..TXN_OPERATIONS).map(|number| format!("k/{number:03}/"));
                let deletes = prefixes.map(|it| delete_span(&it, prefix_end(it.as_bytes())).op());
                client.txn(txn(deletes)).await.map(drop)
            }
            Self::MovedValues { values } => {
                let moved = |number| pb::PutRequest {
                    ignore_value: true,
                    ..leased(self.key(number), Bytes::new(), NEW_LEASE)
                };
                let mut operations: Vec<_> = (0..values).map(|it| moved(it).op()).collect();
                if values > TXN_OPERATIONS {
                    let nested = operations.chunks(TXN_OPERATIONS / 2);
                    operations = nested.map(|puts| txn(puts.to_vec()).op()).collect();
                }
                client.txn(txn(operations)).await.map(drop)
            }
            Self::ScatteredLease { .. } => {
                client.revoke(pb::LeaseRevokeRequest { id: OLD_LEASE }).await.map(drop)
            }
            _ => panic!("{self:?} is not one entry"),
        }
    }
}

/// A key of `bytes` bytes with this beginning and this end.
pub(crate) fn padded(beginning: &[u8], bytes: usize, end: &[u8]) -> Bytes {
    [beginning, &vec![b'x'; bytes - beginning.len() - end.len()], end].concat().into()
}

pub(crate) fn leased(key: Bytes, value: Bytes, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key, value, lease, ..put("", "") }
}

/// Whether the call has failed because the members or the machine are busy.
fn is_transient(error: &tonic::Status) -> bool {
    error.code() == Code::Unavailable || error.message().contains("too many requests")
}

/// Repeats a call while the members are busy. It must be safe to apply twice.
pub(crate) async fn repeated<T>(call: impl AsyncFn() -> CallResult<T>) -> CallResult<T> {
    let attempt = async || Some(call().await).filter(|it| !it.as_ref().is_err_and(is_transient));
    eventually("a call is served", STEP_TIMEOUT, attempt).await
}

/// The revision after all entries that are committed.
pub(crate) async fn newest_revision(client: &Client) -> i64 {
    revision(&repeated(async || client.range(key("none")).await).await.expect("a range").header)
}

/// Puts each key exactly once.
pub(crate) async fn create(client: &Client, puts: impl Iterator<Item = pb::PutRequest>) {
    let mut puts = puts.peekable();
    let requests = std::iter::from_fn(|| {
        let mut request = pb::TxnRequest { compare: vec![missing(&puts.peek()?.key)], ..txn([]) };
        let mut bytes = 0;
        while bytes < TXN_BYTES
            && request.success.len() < TXN_OPERATIONS
            && let Some(put) = puts.next()
        {
            bytes += put.key.len() + put.value.len();
            request.success.push(put.op());
        }
        Some(request)
    });
    let send = async |request: pb::TxnRequest| {
        repeated(async || client.txn(request.clone()).await).await.expect("new keys");
    };
    stream::iter(requests).for_each_concurrent(WRITERS, send).await;
}

async fn grant(client: &Client, id: i64) -> CallResult<()> {
    let request = pb::LeaseGrantRequest { id, ttl: DAY_SECONDS };
    match repeated(async || client.grant(request).await).await {
        Err(error) if !error.message().contains("lease already exists") => Err(error),
        _ => Ok(()),
    }
}

/// Grants leases until there are `leases`, or core refuses one at its limit.
async fn grant_many(client: &Client, leases: usize) {
    let ids = (NEW_LEASE + 1..).take(leases);
    let mut grants = stream::iter(ids).map(|id| grant(client, id)).buffer_unordered(GRANTS_AT_ONCE);
    let mut granted = 0;
    while let Some(result) = grants.next().await {
        if let Err(error) = result {
            assert!(granted >= LEASES_ALLOWED, "after {granted} leases: {error:?}");
            assert!(error.message().contains("lease"), "{error:?}");
            eprintln!("after {granted} leases: {}", error.message());
            return;
        }
        granted += 1;
    }
}
