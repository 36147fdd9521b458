//! Processes the renewals of one keep-alive stream concurrently.
//!
//! A renewal may need a round trip to the leader, or from a standby to the cluster that it copies.
//! With a round trip of 30 ms, a stream that renewed one lease at a time would manage only about 30
//! per second.
//!
//! Responses keep the order of the requests, with one exception. A renewal that takes too long is
//! *blocked*, and the renewals of other leases overtake it, so that those leases do not expire.
//! Clients that renew several leases on one stream match the responses by lease id.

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
/// After this time, a renewal counts as blocked if a later renewal has already finished.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// After this time, a renewal always counts as blocked. Otherwise the client's repeated requests
/// for the same lease would fill the queue.
const ALWAYS_BLOCKED_AFTER: Duration = Duration::from_secs(4);
/// How often blocked renewals are looked for. Renewals that finish within this time of each other,
/// as they do after an election, stay in order.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

type Renewed = Result<EncodedResponse, Status>;
type Renew = fn(Arc<Call>, i64) -> BoxFuture<'static, Renewed>;

/// A renewal in progress. It runs as a separate task. Otherwise a client that stops reading could
/// suspend it while it holds a lock.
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

/// The stream of responses to a keep-alive call.
pub(super) struct Renewals {
    call: Arc<Call>,
    renew: Renew,
    /// `None` after the last request.
    requests: Option<Messages<pb::LeaseKeepAliveRequest>>,
    /// The error that ended the requests, if any. It is sent after the responses to all earlier
    /// requests.
    request_error: Option<Status>,
    /// In the order of the requests.
    pending: VecDeque<Renewal>,
    next_check: Option<Pin<Box<Sleep>>>,
    /// The blocked renewals, which no longer hold back other responses. There is at most one for
    /// each lease.
    blocked: FuturesUnordered<Renewal>,
    /// For each lease in `blocked`, the number of further requests that wait. They run one at a
    /// time.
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

    /// Reserves the memory for one more renewal, or returns `None` if the stream must wait. One
    /// renewal is always allowed, because the stream's own charge covers it.
    fn admit(&self) -> Option<Share> {
        let call = &self.call;
        let mut memory = call.memory(Held::Calls);
        // A connection that counts against the budget for unauthenticated callers renews one lease
        // at a time.
        let is_trusted = !call.is_unauthenticated || !call.remote().memory.is_limited();
        // Renewals that wait for a lost leader must leave memory for new streams.
        let limit = if memory.is_ample() { PENDING_MAX } else { PENDING_WHEN_SCARCE };
        let may_overlap = is_trusted && self.under_way() < limit;
        if self.under_way() == 0 {
            return Some(memory);
        }
        if !may_overlap {
            return None;
        }
        let has_memory = memory.grow(RENEWAL_BYTES);
        has_memory.then_some(memory)
    }

    /// Marks the pending renewals that are blocked, at each [`CHECK_INTERVAL`].
    fn mark_blocked(&mut self, context: &mut Context<'_>) {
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
                // The state at the previous check is used, so that renewals that finish close
                // together stay in order.
                if renewal.was_finished {
                    limit = BLOCKED_AFTER;
                }
                renewal.was_finished = renewal.task.is_finished();
            }
        }
    }

    /// Returns the next response in the order of the requests, if it is ready. Blocked renewals at
    /// the front of the queue are moved to `blocked`.
    fn next_pending(&mut self, context: &mut Context<'_>) -> Option<Renewed> {
        self.mark_blocked(context);
        loop {
            let mut first = self.pending.pop_front()?;
            if let Some(count) = self.repetitions.get_mut(&first.id) {
                // An earlier renewal of this lease is blocked. This one is dropped, and is repeated
                // after it.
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

    /// Returns the response of a blocked renewal that has finished, and starts the next repetition
    /// for its lease.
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

    /// Whether a blocked renewal that has timed out is retried instead of failing the stream.
    ///
    /// Normally a timeout ends the stream, so that the client tries another member. That would only
    /// harm the stream's other leases if this member is renewing them successfully, or if all
    /// members are waiting for their disks.
    fn should_retry(&self, since: Instant, error: &Status) -> bool {
        let has_timed_out = error.code() == Code::Unavailable && since.elapsed() >= BLOCKED_AFTER;
        let was_overtaken = self.overtaken_at.is_some_and(|overtaken_at| overtaken_at > since);
        let is_useful =
            was_overtaken || self.call.worker.context.readiness.is_cluster_waiting_for_disks();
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
            if let Some(renewed) = self.next_pending(context) {
                return Poll::Ready(Some(renewed));
            }
            if let Some(renewed) = self.next_blocked(context) {
                return Poll::Ready(Some(renewed));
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
            let mut renewing = (self.renew)(Arc::clone(&self.call), id);
            // On the leader, a renewal usually completes at once, so no task is spawned for it.
            if is_idle && let Poll::Ready(renewed) = renewing.poll_unpin(context) {
                return Poll::Ready(Some(renewed));
            }
            self.pending.push_back(Renewal::spawn(id, renewing, memory));
        }
    }
}
