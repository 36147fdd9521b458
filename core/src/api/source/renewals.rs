//! Renews leases at the source in batches, each on a stream of its own.
//!
//! etcd serves the requests of a stream in turn, and a follower makes an HTTP call to its leader
//! for each. With a stream for every renewal, it would open hundreds of connections at once, and
//! fall behind. With one stream for all, each renewal would wait for all others.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::{Request, Response};

use super::client::{Renewal, SourceClient, TIMEOUT};
use super::error::SourceError;

/// How long a renewal waits for others.
const LINGER: Duration = Duration::from_millis(2);
/// If etcd's members are 30 ms apart, a follower takes two seconds for this many.
const BATCH_MAX: usize = 64;

impl SourceClient {
    /// Renews a lease. Returns its time to live; `None` if it has ended.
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
        let ended = || SourceError::Lost(format!("the source {} has ended the stream", self.url));
        let ttl = replied.await.map_err(|_dropped| ended())??;
        Ok(Some(ttl).filter(|ttl| *ttl > 0))
    }

    async fn send_waiting(self: Arc<Self>) {
        sleep(LINGER).await;
        let mut waiting = std::mem::take(&mut *self.renewals.lock()).into_iter();
        let next_batch =
            || Some(Vec::from_iter(waiting.by_ref().take(BATCH_MAX))).filter(|it| !it.is_empty());
        join_all(std::iter::from_fn(next_batch).map(|batch| self.send_batch(batch))).await;
    }

    /// A renewal that gets no response has its sender dropped.
    async fn send_batch(&self, mut batch: Vec<Renewal>) {
        let requests: Vec<_> =
            batch.iter().map(|it| pb::LeaseKeepAliveRequest { id: it.0 }).collect();
        let send = async |channel, request: Request<Vec<_>>| {
            let (count, mut renewed) = (request.get_ref().len(), Vec::new());
            let mut client = LeaseClient::new(channel);
            let responses = client.lease_keep_alive(request.map(tokio_stream::iter)).await?;
            let mut responses = responses.into_inner();
            loop {
                match responses.message().await {
                    Ok(Some(response)) if renewed.len() < count => renewed.push(response),
                    Err(status) if renewed.is_empty() => return Err(status),
                    _end => return Ok(Response::new(renewed)),
                }
            }
        };
        let outcome = tokio::select! {
            outcome = self.call(TIMEOUT, requests, send) => outcome,
            _cancelled = join_all(batch.iter_mut().map(|it| it.1.closed())) => return,
        };
        for (index, (id, reply)) in batch.into_iter().enumerate() {
            let ttl = match &outcome {
                Ok(renewed) => renewed.get(index).filter(|it| it.id == id).map(|it| Ok(it.ttl)),
                Err(error) => Some(Err(error.clone())),
            };
            drop(ttl.map(|it| reply.send(it)));
        }
    }
}
