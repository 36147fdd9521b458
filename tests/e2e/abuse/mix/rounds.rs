//! How each attack is done: by clients of its own, which vanish when its task is dropped.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::raw::{Raw, framed};
use metastore_tests::client::requests::{Operation, everything, key, prefix_end, put, txn};
use metastore_tests::client::{CallResult, Client, revision};
use metastore_tests::data::Values;
use metastore_tests::eventually::pause;
use metastore_tests::member::Core;
use prost::Message;
use tokio::task::JoinSet;
use tonic::Code;

use super::plan::{Attack, Round};
use crate::arriving::half_sent;
use crate::bursts::cancelled_watches;

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";

/// More keys than there is time for.
const ENDLESS: usize = 100_000_000;
/// Long enough to put some keys, in seconds.
const TTL: i64 = 4;

impl Round {
    /// Attacks until all is done, or the round's time is over. Returns how the finished attacks
    /// ended, and the tasks of the others: their clients vanish when these are dropped.
    pub(crate) async fn begin(&self, core: &Core) -> (Vec<String>, JoinSet<String>) {
        let attack = |attack: &Attack| {
            let attack = attack.clone();
            let address = core.address();
            async move { format!("{attack:?}: {}", describe(attack.run(&address).await)) }
        };
        let mut under_way: JoinSet<_> = self.attacks.iter().map(attack).collect();
        let mut outcomes = Vec::new();
        let all = async {
            while let Some(outcome) = under_way.join_next().await {
                outcomes.push(outcome.expect("an attack does not panic"));
            }
        };
        // What is not done in time goes on until it is dropped.
        tokio::time::timeout(self.lasts, all).await.ok();
        (outcomes, under_way)
    }

    /// Kills core as often as is planned. The last time it is started and not waited for.
    pub(crate) async fn kill(&self, core: &mut Core) {
        for runs in &self.kills {
            core.kill();
            core.launch_again();
            // The moment of the next kill, not a wait for anything.
            tokio::time::sleep(*runs).await;
        }
    }
}

fn describe(result: CallResult<()>) -> String {
    result.map_or_else(|status| status.message().to_owned(), |()| "done".to_owned())
}

impl Attack {
    async fn run(&self, address: &str) -> CallResult<()> {
        let client = Client::new(&format!("http://{address}"));
        let raw = Raw::connect(address).await?;
        match *self {
            Self::Fill { area, bytes, first } => {
                Values::of(bytes).try_fill(&client, area, first..ENDLESS, |_| 0).await
            }
            Self::Delete { area, in_txn, prev_kv } => {
                let range_end = prefix_end(area.as_bytes());
                let delete = pb::DeleteRangeRequest { key: area.into(), range_end, prev_kv };
                if in_txn {
                    ask(&raw, TXN, txn([delete.op()]), usize::MAX).await
                } else {
                    ask(&raw, DELETE, delete, usize::MAX).await
                }
            }
            Self::Lease { area, bytes, keys, leases, revoke } => {
                let ids = grant(&client, leases).await?;
                let lease_of = |number| ids[number % leases];
                Values::of(bytes).try_fill(&client, area, 0..keys, lease_of).await?;
                if revoke { revoke_all(&client, ids).await } else { Ok(()) }
            }
            Self::List { times, pace } => {
                let lists = (0..times).map(|_| {
                    let raw = raw.clone();
                    async move { ask(&raw, RANGE, everything(), pace).await }
                });
                together(lists).await.map(drop)
            }
            Self::ListInTxn { times, pace } => {
                let lists = (0..times).map(|_| everything().op());
                ask(&raw, TXN, txn(lists.chain([put("listed", "1").op()])), pace).await
            }
            Self::HalfSend { puts } => {
                for call in half_sent(&raw, puts).await? {
                    call.status().await;
                }
                Ok(())
            }
            Self::CancelWatches { watches } => cancelled_watches(&raw, watches).await,
            Self::Compact => {
                let newest = revision(&client.range(key("none")).await?.header);
                let request = pb::CompactionRequest { revision: newest, physical: true };
                client.compact(request).await.map(drop)
            }
        }
    }
}

/// Makes all calls at once.
async fn together<T: Send + 'static>(
    calls: impl Iterator<Item = impl Future<Output = CallResult<T>> + Send + 'static>,
) -> CallResult<Vec<T>> {
    calls.collect::<JoinSet<_>>().join_all().await.into_iter().collect()
}

async fn grant(client: &Client, leases: usize) -> CallResult<Vec<i64>> {
    let grants = (0..leases).map(|_| {
        let client = client.clone();
        async move { client.grant(pb::LeaseGrantRequest { ttl: TTL, id: 0 }).await }
    });
    Ok(together(grants).await?.into_iter().map(|granted| granted.id).collect())
}

async fn revoke_all(client: &Client, ids: Vec<i64>) -> CallResult<()> {
    let revokes = ids.into_iter().map(|id| {
        let client = client.clone();
        async move { client.revoke(pb::LeaseRevokeRequest { id }).await }
    });
    together(revokes).await.map(drop)
}

/// Sends a request, and reads `pace` bytes of the response every 10 ms. It does not keep them.
async fn ask(raw: &Raw, path: &str, request: impl Message, pace: usize) -> CallResult<()> {
    let mut call = raw.call(path).await?;
    call.send(framed(request.encode_to_vec()))?;
    let mut responses = call.responses().await?;
    loop {
        let mut taken = 0;
        while taken < pace {
            match responses.bytes().await {
                Ok(bytes) => taken += bytes.len(),
                Err(status) if status.code() == Code::Ok => return Ok(()),
                Err(status) => return Err(status),
            }
        }
        pause().await;
    }
}
