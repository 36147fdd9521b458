//! Overlaps the renewals of one keep-alive stream.
//!
//! A renewal may need a round trip to the leader, or to the source of a standby. One after the
//! other, a stream could renew only 30 leases per second across 30 ms.
//!
//! Responses keep the order of the requests, with one exception: other leases overtake a renewal
//! that is blocked, so that they do not expire behind it. Clients that renew several leases on one
//! stream match the responses by their ids.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, Stream, StreamExt};
use metastore_messages::etcdserverpb as pb;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, sleep};
use tonic::{Code, Status};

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
/// After this time, a renewal counts as blocked if it holds back a finished one.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// After this time it does so in any case, because its client's repetitions would fill the queue.
const ALWAYS_BLOCKED_AFTER: Duration = Duration::from_secs(4);
/// Renewals that finish within this time of each other, as after an election, stay in order.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

type Renewed = Result<EncodedResponse, Status>;
type Renew = fn(Arc<Call>, i64) -> BoxFuture<'static, Renewed>;

/// A renewal is a task, so that a client which does not read cannot stop it while it holds a lock.
struct Renewal {
    id: i64,
    since: Instant,
    task: JoinHandle<(Renewed, Share)>,
    /// Whether the task had ended at the last check.
    was_finished: bool,
    is_blocked: bool,
}

impl Renewal {
    fn spawn(id: i64, renewing: BoxFuture<'static, Renewed>, mut memory: Share) -> Self {
        let task = tokio::spawn(async move {
            let renewed = renewing.await;
            memory.resize(RESPONSE_BYTES);
            (renewed, memory)
        });
        Self { id, since: Instant::now(), task, was_finished: false, is_blocked: false }
    }
}

/// The result of a [`Renewal`].
struct Finished {
    id: i64,
    /// When the renewal began.
    since: Instant,
    renewed: Renewed,
}

impl Future for Renewal {
    type Output = Finished;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Finished> {
        let renewed = match ready!(self.task.poll_unpin(context)) {
            Ok((renewed, _memory)) => renewed,
            Err(_stopping) => Err(status::STOPPED.into()),
        };
        Poll::Ready(Finished { id: self.id, since: self.since, renewed })
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) struct Renewals {
    call: Arc<Call>,
    renew: Renew,
    /// `None` after the last request.
    requests: Option<Messages<pb::LeaseKeepAliveRequest>>,
    /// Why the requests have ended. It follows the responses to the earlier ones.
    request_error: Option<Status>,
    /// In the order of the requests.
    pending: VecDeque<Renewal>,
    next_check: Option<Pin<Box<Sleep>>>,
    /// The renewals that have left the order, one for each lease.
    blocked: FuturesUnordered<Renewal>,
    /// For each of those leases, the number of further requests. They run one after the other.
    repetitions: BTreeMap<i64, u64>,
    /// When a response last overtook the blocked renewals.
    overtaken_at: Option<Instant>,
}

impl Renewals {
    pub(super) fn new(
        call: Call,
        requests: Messages<pb::LeaseKeepAliveRequest>,
        renew: Renew,
    ) -> Self {
        Self {
            call: Arc::new(call),
            renew,
            requests: Some(requests),
            request_error: None,
            pending: VecDeque::new(),
            next_check: None,
            blocked: FuturesUnordered::new(),
            repetitions: BTreeMap::new(),
            overtaken_at: None,
        }
    }

    fn under_way(&self) -> usize {
        self.pending.len() + self.blocked.len()
    }

    /// The memory for one more renewal. The first is part of the stream's own.
    fn admit(&self) -> Option<Share> {
        let call = &self.call;
        let mut memory = call.memory(Held::Calls);
        let has_user = !call.is_unauthenticated || !call.remote().memory.is_limited();
        // Renewals that wait for a lost leader must leave memory for new streams.
        let limit = if memory.is_ample() { PENDING_MAX } else { PENDING_WHEN_SCARCE };
        let may_overlap = has_user && self.under_way() < limit;
        let is_admitted = self.under_way() == 0 || (may_overlap && memory.grow(RENEWAL_BYTES));
        is_admitted.then_some(memory)
    }

    /// Marks the pending renewals that are blocked, at each [`CHECK_INTERVAL`].
    fn check(&mut self, context: &mut Context<'_>) {
        while !self.pending.is_empty() {
            let due = self.next_check.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            if due.poll_unpin(context).is_pending() {
                return;
            }
            self.next_check = None;
            // The newest comes first, so that a finished renewal lowers the limit for older ones.
            let mut limit = ALWAYS_BLOCKED_AFTER;
            for renewal in self.pending.iter_mut().rev() {
                renewal.is_blocked = renewal.since.elapsed() >= limit;
                if renewal.was_finished {
                    limit = BLOCKED_AFTER;
                }
                renewal.was_finished = renewal.task.is_finished();
            }
        }
    }

    /// The next response in the order of the requests.
    fn next_pending(&mut self, context: &mut Context<'_>) -> Option<Renewed> {
        self.check(context);
        loop {
            let mut first = self.pending.pop_front()?;
            if let Some(count) = self.repetitions.get_mut(&first.id) {
                *count += 1;
            } else if let Poll::Ready(Finished { renewed, .. }) = first.poll_unpin(context) {
                self.overtaken_at =
                    if self.blocked.is_empty() { None } else { Some(Instant::now()) };
                return Some(renewed);
            } else if first.is_blocked {
                self.repetitions.insert(first.id, 0);
                self.blocked.push(first);
            } else {
                self.pending.push_front(first);
                return None;
            }
        }
    }

    fn next_blocked(&mut self, context: &mut Context<'_>) -> Option<Renewed> {
        while let Poll::Ready(Some(finished)) = self.blocked.poll_next_unpin(context) {
            let Finished { id, since, renewed } = finished;
            if renewed.as_ref().is_err_and(|error| self.should_retry(since, error)) {
                self.repeat(id);
                continue;
            }
            if let Some(repetitions) = self.repetitions.remove(&id)
                && repetitions > 0
            {
                self.repetitions.insert(id, repetitions - 1);
                self.repeat(id);
            }
            return Some(renewed);
        }
        None
    }

    /// A timeout ends the stream, so that its client tries another member. That would only harm the
    /// other leases if this member renews them, or if all members wait for their disks.
    fn should_retry(&self, since: Instant, error: &Status) -> bool {
        let has_timed_out = error.code() == Code::Unavailable && since.elapsed() >= BLOCKED_AFTER;
        let is_useful = self.overtaken_at > Some(since)
            || self.call.worker.context.readiness.are_disks_stalled();
        has_timed_out && is_useful && self.requests.is_some()
    }

    /// Starts a renewal in the place of a blocked one that has ended.
    fn repeat(&mut self, id: i64) {
        let mut memory = self.call.memory(Held::Calls);
        memory.resize(RENEWAL_BYTES);
        self.blocked.push(Renewal::spawn(id, (self.renew)(Arc::clone(&self.call), id), memory));
    }
}

impl Stream for Renewals {
    type Item = Renewed;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Renewed>> {
        loop {
            let next = self.next_pending(context).or_else(|| self.next_blocked(context));
            if next.is_some() {
                return Poll::Ready(next);
            }
            let is_idle = self.under_way() == 0;
            let Some(memory) = self.admit() else { return Poll::Pending };
            let request = match &mut self.requests {
                Some(requests) => ready!(requests.poll_next_unpin(context)),
                None if is_idle => return Poll::Ready(self.request_error.take().map(Err)),
                None => return Poll::Pending,
            };
            let Some(Ok(pb::LeaseKeepAliveRequest { id })) = request else {
                self.requests = None;
                self.request_error = request.and_then(Result::err);
                continue;
            };
            let mut renewing = (self.renew)(Arc::clone(&self.call), id);
            // The leader usually responds at once, and needs no task.
            if is_idle && let Poll::Ready(renewed) = renewing.poll_unpin(context) {
                return Poll::Ready(Some(renewed));
            }
            self.pending.push_back(Renewal::spawn(id, renewing, memory));
        }
    }
}
