//! Forwards lease renewals from a standby to its source, the cluster that it follows. Renewals are
//! sent in batches, and each batch uses its own stream.
//!
//! etcd serves the requests of a stream in turn, and a follower makes an HTTP call to its leader
//! for each request. With a stream for every renewal, the follower would open hundreds of
//! connections at once, and fall behind. With a single stream, each renewal would wait for all
//! earlier ones.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb::lease_client::LeaseClient;
use metastore_messages::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status, Streaming};

use super::client::{Renewal, SourceClient, TIMEOUT};
use super::error::SourceError;

/// How long the first renewal waits for others to join its batch.
const LINGER: Duration = Duration::from_millis(2);
/// The most renewals in a batch. If etcd's members are 30 ms apart, a follower takes two seconds
/// for a full batch.
const BATCH_MAX: usize = 64;
/// A batch is abandoned if one response takes longer than this. etcd answers the renewal of an
/// expired lease only after it has revoked that lease, and the later leases of the batch must not
/// expire meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

impl SourceClient {
    /// Renews a lease. Returns its time to live, or `None` if the lease has ended.
    pub async fn renew(self: Arc<Self>, id: i64) -> Result<Option<i64>, SourceError> {
        let (reply, replied) = oneshot::channel();
        let is_first = {
            let mut waiting = self.renewals.lock();
            waiting.push((id, reply));
            waiting.len() == 1
        };
        if is_first {
            tokio::spawn(Arc::clone(&self).send_waiting());
        }
        let ttl = match replied.await {
            Ok(ttl) => ttl,
            // The batch has failed or stalled, so this renewal gets a stream of its own.
            Err(_dropped) => {
                let (response, _rest) = self.start_renewing(vec![id]).await?;
                response.ttl
            }
        };
        Ok((ttl > 0).then_some(ttl))
    }

    /// Waits for more renewals to arrive, and then sends all of them in concurrent batches.
    async fn send_waiting(self: Arc<Self>) {
        sleep(LINGER).await;
        let mut waiting = std::mem::take(&mut *self.renewals.lock()).into_iter().peekable();
        let mut batches = Vec::new();
        while waiting.peek().is_some() {
            batches.push(self.send_batch(waiting.by_ref().take(BATCH_MAX).collect()));
        }
        join_all(batches).await;
    }

    /// Sends a batch, and passes each response to its waiting caller. After a failure or a stall,
    /// it drops the remaining reply channels, so that those callers retry alone.
    async fn send_batch(&self, batch: Vec<Renewal>) {
        let starting = self.start_renewing(batch.iter().map(|(id, _reply)| *id).collect());
        let Ok(Ok((mut response, mut rest))) = timeout(STALL_TIMEOUT, starting).await else {
            return;
        };
        for (id, reply) in batch {
            // The responses must arrive in the order of the requests.
            if response.id != id {
                return;
            }
            let _is_cancelled = reply.send(response.ttl);
            // After the last response, this reads the end, so that the stream is not reset.
            let Ok(Ok(Some(next))) = timeout(STALL_TIMEOUT, rest.message()).await else { return };
            response = next;
        }
    }

    /// Opens a stream that renews `ids`. Returns the first response, and the stream of the
    /// remaining responses.
    async fn start_renewing(
        &self,
        ids: Vec<i64>,
    ) -> Result<(LeaseKeepAliveResponse, Streaming<LeaseKeepAliveResponse>), SourceError> {
        let send = async |channel, request: Request<Vec<LeaseKeepAliveRequest>>| {
            let mut client = LeaseClient::new(channel);
            let responses = client.lease_keep_alive(request.map(tokio_stream::iter)).await?;
            let mut rest = responses.into_inner();
            let first = rest.message().await?;
            let first = first.ok_or_else(|| Status::unavailable("it has ended the stream"))?;
            Ok(Response::new((first, rest)))
        };
        let requests = ids.into_iter().map(|id| LeaseKeepAliveRequest { id }).collect();
        self.call(TIMEOUT, requests, send).await
    }
}
