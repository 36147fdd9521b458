//! Overlaps the renewals of one keep-alive stream, and returns their responses in order.
//!
//! A renewal may need a round trip to the leader, or to the source of a standby. One after the
//! other, a stream could renew only 30 leases per second across 30 ms.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt};
use metastore_messages::etcdserverpb as pb;
use tokio::task::JoinHandle;
use tonic::Status;

use crate::api::grpc::request_body::Messages;
use crate::api::limits::{Held, Share};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;

/// The renewals of a stream whose responses are not sent yet. With that many, or without memory
/// for another one, the stream is not read.
const PENDING_MAX: usize = 1024;
/// The same while memory is scarce: 2,000 renewals per second across 30 ms.
const PENDING_WHEN_SCARCE: usize = 64;
/// The memory of a renewal with its call to another process, and that of its response alone.
const RENEWAL_BYTES: usize = 24 << 10;
const RESPONSE_BYTES: usize = 1 << 10;

type Renewed = Result<EncodedResponse, Status>;
type Renew = fn(Arc<Call>, i64) -> BoxFuture<'static, Renewed>;

pub(super) struct Renewals {
    call: Arc<Call>,
    renew: Renew,
    /// `None` after the last request.
    requests: Option<Messages<pb::LeaseKeepAliveRequest>>,
    /// They are tasks, so that a client which does not read cannot stop them while they hold a
    /// lock.
    pending: VecDeque<JoinHandle<(Renewed, Share)>>,
}

impl Renewals {
    pub(super) fn new(
        call: Call,
        requests: Messages<pb::LeaseKeepAliveRequest>,
        renew: Renew,
    ) -> Self {
        Self { call: Arc::new(call), renew, requests: Some(requests), pending: VecDeque::new() }
    }

    /// The memory for one more renewal. The first is part of the stream's own.
    fn admit(&self) -> Option<Share> {
        let call = &self.call;
        let mut memory = call.memory(Held::Calls);
        let has_user = !call.is_unauthenticated || !call.remote().memory.is_limited();
        // Renewals that wait for a lost leader must leave memory for new streams.
        let limit = if memory.is_ample() { PENDING_MAX } else { PENDING_WHEN_SCARCE };
        let may_overlap = has_user && self.pending.len() < limit;
        (self.pending.is_empty() || may_overlap && memory.grow(RENEWAL_BYTES)).then_some(memory)
    }
}

impl Stream for Renewals {
    type Item = Renewed;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Renewed>> {
        loop {
            if let Some(Poll::Ready(done)) =
                self.pending.front_mut().map(|it| it.poll_unpin(context))
            {
                self.pending.pop_front();
                return Poll::Ready(Some(done.map_or(Err(status::STOPPED.into()), |it| it.0)));
            }
            let Some(mut memory) = self.admit() else { return Poll::Pending };
            let Some(requests) = &mut self.requests else {
                return if self.pending.is_empty() { Poll::Ready(None) } else { Poll::Pending };
            };
            let mut renewal = match ready!(requests.poll_next_unpin(context)) {
                Some(Ok(request)) => (self.renew)(Arc::clone(&self.call), request.id),
                // The error follows the responses to the requests before it.
                Some(Err(error)) => {
                    self.requests = None;
                    Box::pin(async { Err(error) })
                }
                None => {
                    self.requests = None;
                    continue;
                }
            };
            // The leader usually responds at once, and needs no task.
            if self.pending.is_empty()
                && let Poll::Ready(renewed) = renewal.poll_unpin(context)
            {
                return Poll::Ready(Some(renewed));
            }
            self.pending.push_back(tokio::spawn(async move {
                let renewed = renewal.await;
                memory.resize(RESPONSE_BYTES);
                (renewed, memory)
            }));
        }
    }
}

impl Drop for Renewals {
    fn drop(&mut self) {
        self.pending.iter().for_each(JoinHandle::abort);
    }
}
