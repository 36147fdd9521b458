//! Processes the renewals of one keep-alive stream concurrently.
//!
//! A renewal may need a round trip to the leader, or from a standby to the cluster that it copies.
//! With a round trip of 30 ms, a stream that renewed one lease at a time would manage only about 30
//! per second.
//!
//! Responses keep the order of the requests, with one exception. A renewal that takes too long is
//! *blocked*, and the renewals of other leases overtake it, so that those leases do not expire.
//! Clients that renew several leases on one stream match the responses by lease id. Further
//! requests for a lease whose renewal is blocked are *deferred*: they are only counted, and run one
//! at a time after it.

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
use crate::api::limits::{MemoryKind, Share};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;

/// The most unanswered renewals of one stream. At this limit, or without memory for another
/// renewal, no further request is read.
const PENDING_MAX: usize = 1024;
/// The limit while memory is scarce. It allows 2,000 renewals per second with a round trip of 30
/// ms.
const PENDING_WHEN_SCARCE: usize = 64;
/// The memory that is charged for a running renewal, including its call to another process.
const RENEWAL_BYTES: usize = 24 << 10;
/// The memory that stays charged for a finished renewal until its response is taken.
const RESPONSE_BYTES: usize = 1 << 10;
/// A renewal of this age is blocked if it holds back the response to a later renewal.
const SLOW_RENEWAL: Duration = Duration::from_secs(1);
/// A renewal of this age is blocked in any case. Otherwise the client's repeated requests for the
/// same lease would fill the queue.
const STUCK_RENEWAL: Duration = Duration::from_secs(4);
/// How often blocked renewals are looked for. Renewals that finish within this time of each other,
/// as they do after an election, stay in order.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

type RenewalResult = Result<EncodedResponse, Status>;
/// The function that renews the lease with the given id for a call.
type RenewFn = fn(Arc<Call>, i64) -> BoxFuture<'static, RenewalResult>;

/// A renewal in progress. It runs as a separate task. Otherwise a client that stops reading could
/// suspend it while it holds a lock.
struct RenewalTask {
    /// The id of the lease.
    id: i64,
    started_at: Instant,
    task: JoinHandle<(RenewalResult, Share)>,
    /// Whether the task had ended at the last check for blocked renewals.
    was_finished: bool,
    is_blocked: bool,
}

impl RenewalTask {
    fn spawn(id: i64, renewal: BoxFuture<'static, RenewalResult>, mut memory: Share) -> Self {
        let task = tokio::spawn(async move {
            let result = renewal.await;
            memory.resize(RESPONSE_BYTES);
            (result, memory)
        });
        Self { id, started_at: Instant::now(), task, was_finished: false, is_blocked: false }
    }
}

/// The result of a [`RenewalTask`].
struct Finished {
    id: i64,
    started_at: Instant,
    result: RenewalResult,
}

impl Future for RenewalTask {
    type Output = Finished;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Finished> {
        let result = match ready!(self.task.poll_unpin(context)) {
            Ok((result, _memory)) => result,
            Err(_stopping) => Err(status::STOPPED.into()),
        };
        Poll::Ready(Finished { id: self.id, started_at: self.started_at, result })
    }
}

impl Drop for RenewalTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The stream of responses to a keep-alive call.
pub(super) struct Renewals {
    call: Arc<Call>,
    renew: RenewFn,
    /// `None` after the last request.
    requests: Option<Messages<pb::LeaseKeepAliveRequest>>,
    /// The error that ended the requests, if any. It is sent after the responses to all earlier
    /// requests.
    request_error: Option<Status>,
    /// The unanswered renewals that keep their order, the oldest first.
    pending: VecDeque<RenewalTask>,
    /// The timer for the next check for blocked renewals.
    next_check: Option<Pin<Box<Sleep>>>,
    /// The blocked renewals, which no longer hold back other responses. There is at most one for
    /// each lease.
    blocked: FuturesUnordered<RenewalTask>,
    /// The number of deferred requests, by lease id. It has an entry for exactly the leases in
    /// `blocked`.
    deferred: BTreeMap<i64, u64>,
    /// When the last response from `pending` was sent, if it overtook a blocked renewal.
    overtaken_at: Option<Instant>,
}

impl Renewals {
    pub(super) fn new(
        call: Call,
        requests: Messages<pb::LeaseKeepAliveRequest>,
        renew: RenewFn,
    ) -> Self {
        Self {
            call: Arc::new(call),
            renew,
            requests: Some(requests),
            request_error: None,
            pending: VecDeque::new(),
            next_check: None,
            blocked: FuturesUnordered::new(),
            deferred: BTreeMap::new(),
            overtaken_at: None,
        }
    }

    fn under_way(&self) -> usize {
        self.pending.len() + self.blocked.len()
    }

    /// Reserves the memory for one more renewal, or returns `None` if the stream must wait. One
    /// renewal is always allowed, because the stream's own charge covers it.
    fn admit(&self) -> Option<Share> {
        let mut memory = self.call.memory(MemoryKind::Calls);
        if self.under_way() == 0 {
            return Some(memory);
        }
        // A connection that counts against the budget for unauthenticated callers renews one lease
        // at a time.
        if self.call.is_unauthenticated && self.call.remote().memory.is_limited() {
            return None;
        }
        // Renewals that wait for a lost leader must leave memory for new streams.
        let limit = if memory.is_ample() { PENDING_MAX } else { PENDING_WHEN_SCARCE };
        if self.under_way() >= limit {
            return None;
        }
        let has_memory = memory.grow(RENEWAL_BYTES);
        has_memory.then_some(memory)
    }

    /// While renewals are pending, calls [`Self::mark_blocked`] at each [`CHECK_INTERVAL`].
    fn poll_check_timer(&mut self, context: &mut Context<'_>) {
        if self.pending.is_empty() {
            return;
        }
        // After a check, the loop starts and polls a new timer, so that it wakes this stream.
        loop {
            let timer = self.next_check.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            if timer.poll_unpin(context).is_pending() {
                return;
            }
            self.next_check = None;
            self.mark_blocked();
        }
    }

    /// Decides for each pending renewal, from the newest to the oldest, whether it is blocked.
    fn mark_blocked(&mut self) {
        let mut holds_back_response = false;
        for renewal in self.pending.iter_mut().rev() {
            let age_max = if holds_back_response { SLOW_RENEWAL } else { STUCK_RENEWAL };
            renewal.is_blocked = renewal.started_at.elapsed() >= age_max;
            // A response counts only if it was ready at the previous check, so that renewals that
            // finish close together stay in order.
            holds_back_response |= renewal.was_finished;
            renewal.was_finished = renewal.task.is_finished();
        }
    }

    /// Returns the next response in the order of the requests, if it is ready. Blocked renewals at
    /// the front of the queue are moved to `blocked`.
    fn next_pending(&mut self, context: &mut Context<'_>) -> Option<RenewalResult> {
        self.poll_check_timer(context);
        loop {
            let mut first = self.pending.pop_front()?;
            if let Some(deferred_requests) = self.deferred.get_mut(&first.id) {
                // An earlier renewal of this lease is blocked. So `first` is dropped, which aborts
                // its task, and its request is deferred.
                *deferred_requests += 1;
            } else if let Poll::Ready(Finished { result, .. }) = first.poll_unpin(context) {
                self.overtaken_at =
                    if self.blocked.is_empty() { None } else { Some(Instant::now()) };
                return Some(result);
            } else if first.is_blocked {
                self.deferred.insert(first.id, 0);
                self.blocked.push(first);
            } else {
                self.pending.push_front(first);
                return None;
            }
        }
    }

    /// Returns the response of a blocked renewal that has finished, and starts the next deferred
    /// request for its lease.
    fn next_blocked(&mut self, context: &mut Context<'_>) -> Option<RenewalResult> {
        while let Poll::Ready(Some(finished)) = self.blocked.poll_next_unpin(context) {
            let Finished { id, started_at, result } = finished;
            if result.as_ref().is_err_and(|error| self.should_retry(started_at, error)) {
                self.spawn_blocked(id);
                continue;
            }
            self.start_next_deferred(id);
            return Some(result);
        }
        None
    }

    /// Starts one deferred request for the lease `id`. If none is left, the lease is no longer
    /// blocked.
    fn start_next_deferred(&mut self, id: i64) {
        let Some(deferred_requests) = self.deferred.get_mut(&id) else { return };
        if *deferred_requests == 0 {
            self.deferred.remove(&id);
        } else {
            *deferred_requests -= 1;
            self.spawn_blocked(id);
        }
    }

    /// Whether a blocked renewal that has timed out is retried instead of failing the stream.
    ///
    /// Normally a timeout ends the stream, so that the client tries another member. There are two
    /// cases in which that gains nothing, and harms the stream's other leases: this member is
    /// renewing them successfully, or all members are waiting for their disks.
    fn should_retry(&self, started_at: Instant, error: &Status) -> bool {
        let has_timed_out =
            error.code() == Code::Unavailable && started_at.elapsed() >= SLOW_RENEWAL;
        let was_overtaken = self.overtaken_at.is_some_and(|overtaken_at| overtaken_at > started_at);
        let is_failover_useless =
            was_overtaken || self.call.worker.context.readiness.is_cluster_waiting_for_disks();
        has_timed_out && is_failover_useless && self.requests.is_some()
    }

    /// Starts a renewal in the place of a blocked one that has ended.
    fn spawn_blocked(&mut self, id: i64) {
        let mut memory = self.call.memory(MemoryKind::Calls);
        memory.resize(RENEWAL_BYTES);
        self.blocked.push(RenewalTask::spawn(id, (self.renew)(Arc::clone(&self.call), id), memory));
    }
}

impl Stream for Renewals {
    type Item = RenewalResult;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<RenewalResult>> {
        loop {
            if let Some(result) = self.next_pending(context) {
                return Poll::Ready(Some(result));
            }
            if let Some(result) = self.next_blocked(context) {
                return Poll::Ready(Some(result));
            }
            let is_idle = self.under_way() == 0;
            // `admit` refuses only while a renewal is under way, whose end wakes this stream.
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
            let mut renewal = (self.renew)(Arc::clone(&self.call), id);
            // On the leader, a renewal usually completes at once, so no task is spawned for it.
            if is_idle && let Poll::Ready(result) = renewal.poll_unpin(context) {
                return Poll::Ready(Some(result));
            }
            self.pending.push_back(RenewalTask::spawn(id, renewal, memory));
        }
    }
}
