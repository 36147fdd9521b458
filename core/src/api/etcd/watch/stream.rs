//! Serves one watch stream: reads its requests, and creates and cancels its watchers. Responses go
//! to the stream's outbox, a queue that the response body drains.
//!
//! The revisions in the response headers of a stream never decrease. A revision is *visible* once
//! reads on this member can return it, which may be before its events have reached the outbox.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use metastore_domain::KeyRange;
use metastore_domain::auth::{Caller, Need};
use metastore_domain::command::Access;
use metastore_domain::watch::Spec;
use metastore_messages::etcdserverpb as pb;
use parking_lot::Mutex;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use prost::Message;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::StreamExt;
use tonic::Status;

use super::delayed::DelayedCreates;
use super::ids::Ids;
use crate::api::etcd::convert;
use crate::api::forward;
use crate::api::grpc::request_body::Messages;
use crate::api::limits::{MemoryKind, Reservation, Share};
use crate::api::status;
use crate::api::telemetry::record::CallRecord;
use crate::api::wire::response::EncodedResponse;
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::api::worker::state::Worker;
use crate::api::worker::watchers::outbox::{Drain, Outbox};
use crate::api::worker::watchers::owner::StreamClient;
use crate::api::worker::watchers::watching::Request;

/// The memory that is charged for a watcher, in addition to its keys.
const WATCHER_BYTES: usize = 1 << 10;
/// If the first watcher of a stream needs no more memory than this, it is created even if the
/// streams have used up their part of the memory budget.
const FIRST_WATCHER_BYTES_MAX: usize = 2 * WATCHER_BYTES;
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
/// The watch id in a response that refuses to create a watcher.
const NO_WATCH_ID: i64 = -1;

/// How often a delayed watcher checks whether the rate limits have changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Requests that have already arrived are handled as one group, up to about this many bytes.
const GROUP_BYTES: usize = 16 << 10;
/// A creation or a cancellation waits at most this long for the events of visible writes to reach
/// its stream.
const DISPATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a stream until the client cancels it. If the client closes only its sending half, the
/// watchers continue.
pub async fn watch(
    call: Call,
    requests: Messages<pb::WatchRequest>,
) -> Result<ResponseStream, Status> {
    let needs_leader = call.needs_leader();
    let worker = Arc::clone(&call.worker);
    let outbox = worker.watching.open();
    worker.context.replica.status.watch_streams.fetch_add(1, Ordering::Relaxed);
    let ids = Arc::new(Mutex::new(Ids::default()));
    let stream_reader = StreamReader {
        worker: Arc::clone(&worker),
        token_guard: call.hold_token(),
        delayed: DelayedCreates::new(call.memory(MemoryKind::Streams)),
        call,
        stream_client: None,
        outbox: Arc::clone(&outbox),
        ids: Arc::clone(&ids),
        reservation: None,
        needs_leader,
        visible_at_arrival: 0,
        progress_request: None,
        has_next_progress_request: false,
    };
    let reader_task = tokio::spawn(stream_reader.run(requests)).abort_handle();
    // When the outbox has space again, lagging watchers may continue.
    let worker_to_wake = Arc::clone(&worker);
    let on_space = move || worker_to_wake.watching.lagging.notify_one();
    let on_end = move || {
        reader_task.abort();
        worker.context.replica.status.watch_streams.fetch_sub(1, Ordering::Relaxed);
        let mut ids = ids.lock();
        let watchers = std::mem::take(&mut ids.known);
        worker.watching.cancel(watchers.into_values());
    };
    Ok(Box::pin(Drain::new(outbox, Box::new(on_space), Box::new(on_end))))
}

/// The task that reads and handles the requests of one stream.
struct StreamReader {
    worker: Arc<Worker>,
    call: Call,
    /// Keeps the token of the stream from expiring.
    token_guard: Option<Arc<()>>,
    /// Describes the client to the watchers. It is created with the first watcher, when the caller
    /// is known.
    stream_client: Option<Arc<StreamClient>>,
    outbox: Arc<Outbox>,
    ids: Arc<Mutex<Ids>>,
    /// New watchers that a rate limit delays. The stream is read meanwhile: no limit applies to its
    /// other requests.
    delayed: DelayedCreates,
    /// The time at which the rate limits admit the first watcher in `delayed`. A watcher makes its
    /// reservation only when it reaches the front of the queue. Streams therefore alternate, and
    /// thousands of watchers of one stream do not delay a new watcher of another stream.
    reservation: Option<Reservation>,
    /// The client wants an error when this member has had no leader for three election timeouts.
    needs_leader: bool,
    /// The visible revision at the time when the newest create or cancel request arrived.
    visible_at_arrival: i64,
    /// A progress request that waits for the read index. The task returns whether it got one.
    progress_request: Option<JoinHandle<bool>>,
    /// Another progress request came while the first one waits.
    has_next_progress_request: bool,
}

/// What a stream of requests yields. `None` is its end.
type Arrival = Option<Result<pb::WatchRequest, Status>>;

/// Returns `first`, and the requests that can be read without waiting.
fn read_group(first: Arrival, requests: &mut Messages<pb::WatchRequest>) -> Vec<Arrival> {
    let mut group = vec![first];
    let mut bytes = 0;
    while let Some(Some(Ok(request))) = group.last() {
        // The extra byte ensures that empty requests fill a group too.
        bytes += 1 + request.encoded_len();
        if bytes >= GROUP_BYTES {
            break;
        }
        let Some(next) = requests.next().now_or_never() else { break };
        group.push(next);
    }
    group
}

fn is_create_or_cancel(arrival: &Arrival) -> bool {
    let Some(Ok(pb::WatchRequest { request_union: Some(request) })) = arrival else { return false };
    matches!(request, RequestUnion::CreateRequest(_) | RequestUnion::CancelRequest(_))
}

/// Whether the client resumes a broken watch after the revision of the last header, instead of
/// after its last event. The usual client for Node.js, microsoft/etcd3, does that.
fn resumes_after_header(call: &Call) -> bool {
    let agent = call.metadata.headers.get(http::header::USER_AGENT);
    agent.and_then(|agent| agent.to_str().ok()).is_some_and(|agent| agent.contains("grpc-node"))
}

fn new_stream_client(call: &Call) -> Arc<StreamClient> {
    let is_go_client = call.metadata.headers.contains_key("client-api-version");
    let memory = call.memory(MemoryKind::Responses).for_watch();
    let client = Arc::clone(&call.record.connection.client);
    Arc::new(StreamClient { actor: call.actor(), client, is_go_client, memory })
}

/// Sleeps until `time`, but at most for [`POLL_INTERVAL`]. Returns at once if `time` is `None`.
async fn sleep_until_due(time: Option<Instant>) {
    if let Some(time) = time {
        sleep_until(time.min(Instant::now() + POLL_INTERVAL)).await;
    }
}

/// Waits for the task of a progress request, and returns whether that task has got a read index.
async fn wait_for_read_index(task: Option<&mut JoinHandle<bool>>) -> bool {
    match task {
        Some(task) => task.await.unwrap_or(false),
        None => false,
    }
}

impl StreamReader {
    async fn run(mut self, mut requests: Messages<pb::WatchRequest>) {
        let mut is_open = true;
        let context = Arc::clone(&self.worker.context);
        // A dismissal ends the stream with an error, so that the client moves to another member.
        let needs_leader = self.needs_leader;
        let refusal = self.call.until_refused_for_source();
        let dismissal = async {
            tokio::select! {
                biased;
                error = refusal => error,
                error = context.dismissal_of_watcher(needs_leader) => error,
            }
        };
        tokio::pin!(dismissal);
        loop {
            self.outbox.wait_for_space().await;
            let due_at = self.reservation.as_ref().map(|it| it.at);
            tokio::select! {
                biased;
                () = sleep_until_due(due_at), if !self.delayed.is_empty() => self.create_first_delayed(),
                error = &mut dismissal => {
                    self.outbox.end(Some(error));
                    return;
                }
                has_read_index = wait_for_read_index(self.progress_request.as_mut()),
                    if self.progress_request.is_some() =>
                {
                    self.finish_progress_request(has_read_index);
                }
                first = requests.next(), if is_open && self.delayed.has_space() => {
                    let group = read_group(first, &mut requests);
                    if group.iter().any(is_create_or_cancel) {
                        self.wait_for_visible_events().await;
                    }
                    for request in group {
                        match request {
                            Some(Ok(request)) => self.handle(request).await,
                            None => is_open = false,
                            Some(Err(status)) => return self.outbox.end(Some(status)),
                        }
                    }
                }
            }
        }
    }

    /// Waits until the events up to the visible revision have reached this stream.
    ///
    /// The header of a response to a create or cancel request must not be older than a write that
    /// the client has seen. The other watchers of the stream must get their events up to that
    /// revision first, because later headers cannot be lower.
    async fn wait_for_visible_events(&mut self) {
        let worker = &self.worker;
        let visible = worker.context.replica.status.visible_revision();
        self.visible_at_arrival = visible;
        let dispatched = async {
            worker.until_revision(visible, || worker.watching.revision()).await;
            worker.watching.wait_for_overflowed(&self.outbox).await;
        };
        // After the timeout, the watchers that lack events lag, and get them with a later header.
        if timeout(DISPATCH_TIMEOUT, dispatched).await.is_err() {
            worker.drop_waiting_events(visible);
        }
    }

    async fn handle(&mut self, request: pb::WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                // This check only waits until a recent token or permission is applied on this
                // member. Its verdict is ignored, because `create` checks the rights again.
                let range = convert::watch_range(&create);
                match self.call.check_twice(&Need::Range(Access::Read, &range)).await {
                    Ok(_checked) => self.create_or_delay(create),
                    Err(unavailable) => self.outbox.end(Some(unavailable)),
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(),
            None => {}
        }
    }

    /// Answers a progress request after a read index: the client may have read a newer revision at
    /// another member. Requests that arrive during the wait share the next read index. A member
    /// that is known to have every acknowledged write needs no read index.
    fn request_progress(&mut self) {
        let forwards = forward::forwards(&self.worker.context);
        let has_every_write =
            self.worker.context.replica.status.has_all_acknowledged_writes() && !forwards;
        if has_every_write {
            self.worker.watching.request_progress(&self.outbox);
        } else if self.progress_request.is_some() {
            self.has_next_progress_request = true;
        } else {
            let worker = Arc::clone(&self.worker);
            self.progress_request = Some(tokio::spawn(async move {
                let caught_up = if forwards {
                    forward::catch_up_with_source(&worker).await
                } else {
                    worker.linearize().await
                };
                caught_up.is_ok()
            }));
        }
    }

    /// Ends the wait of a progress request, which gets no response without a read index. Then
    /// begins the next request, if one has arrived meanwhile.
    fn finish_progress_request(&mut self, has_read_index: bool) {
        self.progress_request = None;
        if has_read_index {
            self.worker.watching.request_progress(&self.outbox);
        }
        if self.has_next_progress_request {
            self.has_next_progress_request = false;
            self.request_progress();
        }
    }

    fn create_or_delay(&mut self, create: pb::WatchCreateRequest) {
        if self.delayed.is_empty() {
            self.reservation = self.reserve_rate();
            if self.reservation.is_none() {
                return self.create(create);
            }
        }
        self.delayed.push(create);
    }

    /// Creates the first delayed watcher if its reservation is due. If the rate limits have
    /// changed, the reservation is replaced first.
    fn create_first_delayed(&mut self) {
        let CallRecord { connection, rpc, .. } = &*self.call.record;
        let rates = &self.worker.context.admission.rates;
        if let Some(reservation) = self.reservation.as_ref().filter(|it| it.at > Instant::now()) {
            if !rates.still_apply(connection, rpc.call_type, reservation) {
                // The old reservation is refunded before the new one is made.
                self.reservation = None;
                self.reservation = self.reserve_rate();
            }
            if self.reservation.is_some() {
                return;
            }
        }
        if let Some(create) = self.delayed.pop() {
            // The watcher begins after the events that were delivered while it was delayed.
            self.worker.dispatch();
            self.create(create);
        }
        self.reservation = if self.delayed.is_empty() { None } else { self.reserve_rate() };
    }

    /// Charges a new watcher to the rate limits. Returns `None` if the watcher may start now.
    fn reserve_rate(&self) -> Option<Reservation> {
        let CallRecord { connection, rpc, .. } = &*self.call.record;
        self.worker.context.admission.rates.reserve_watcher(connection, rpc.call_type)
    }

    /// Checks the right to read `range`, and returns the caller and the client for a new watcher.
    /// Returns `None` after it has sent a refusal to the client or ended the stream.
    fn authorize(
        &mut self,
        range: &KeyRange,
        revision: i64,
    ) -> Option<(Caller, Arc<StreamClient>)> {
        let call = &self.call;
        call.forget_caller_if_jwt_expired();
        let verdict = match call.check(&Need::Range(Access::Read, range)) {
            Ok(verdict) => verdict,
            Err(fault) => {
                self.outbox.end(Some(fault));
                return None;
            }
        };
        let caller = match verdict {
            Ok(caller) => caller,
            Err(error) => {
                let error = self.worker.context.refuse(call.actor(), error);
                self.refuse(revision, &status::cancel_reason(status::auth(error)));
                return None;
            }
        };
        if self.token_guard.is_none() {
            self.token_guard = call.hold_token();
        }
        let stream_client = self.stream_client.get_or_insert_with(|| new_stream_client(call));
        Some((caller, Arc::clone(stream_client)))
    }

    /// Starts a watcher and confirms that to the client, or sends a refusal.
    fn create(&mut self, request: pb::WatchCreateRequest) {
        // A watcher without a start revision begins after this revision.
        let revision = self.worker.watching.revision().max(self.visible_at_arrival);
        if request.start_revision < 0 {
            return self.refuse(revision, status::COMPACTED.text);
        }
        let range = convert::watch_range(&request);
        let Some((caller, stream_client)) = self.authorize(&range, revision) else { return };
        if range.is_empty() {
            return self.refuse(revision, EMPTY_RANGE);
        }

        let mut ids = self.ids.lock();
        let Some(memory) = self.reserve_memory(&request, ids.known.is_empty()) else {
            return self.refuse(revision, &status::cancel_reason(status::TOO_MANY_WATCHERS));
        };
        let Some(watch_id) = ids.assign(request.watch_id, &self.worker) else {
            drop(ids);
            return self.refuse(revision, DUPLICATE_ID);
        };
        self.confirm_creation(revision, watch_id);
        let traces = &self.worker.context.telemetry.traces;
        traces.watcher_created(&self.call.record, request.start_revision);

        let has_filter = |kind: FilterType| request.filters.contains(&(kind as i32));
        let start = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
        // The header of the confirmation can be ahead of the events of the new watcher, or of an
        // earlier watcher.
        let may_header_be_ahead = start <= revision || !ids.known.is_empty();
        self.mark_connection(may_header_be_ahead);
        let started = self.worker.watching.start(
            &self.outbox,
            Request {
                spec: Spec {
                    range,
                    skip_puts: has_filter(FilterType::Noput),
                    skip_deletes: has_filter(FilterType::Nodelete),
                    prev_kv: request.prev_kv,
                },
                caller,
                stream_client,
                start,
                watch_id,
                fragments: request.fragment,
                progress_notify: request.progress_notify,
                memory,
            },
        );
        ids.known.insert(watch_id, started);
        ids.tidy(&self.worker);
    }

    /// Charges a new watcher to the memory budget. Returns `None` if it does not fit.
    fn reserve_memory(&self, request: &pb::WatchCreateRequest, is_first: bool) -> Option<Share> {
        let mut memory = self.call.memory(MemoryKind::Streams);
        let bytes = WATCHER_BYTES + request.key.len() + request.range_end.len();
        // A stream that was admitted would be useless without a watcher.
        let is_essential = is_first && bytes <= FIRST_WATCHER_BYTES_MAX;
        let fits = memory.grow(bytes) || (is_essential && memory.grow_essential(bytes));
        fits.then_some(memory)
    }

    /// Records that the connection has a watch, and whether that watch is *fragile*: its client
    /// would miss events if the stream were reset, because it resumes after the last header.
    fn mark_connection(&self, may_header_be_ahead: bool) {
        self.call.remote().has_watch.store(true, Ordering::Relaxed);
        if may_header_be_ahead && resumes_after_header(&self.call) {
            self.call.remote().has_fragile_watch.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the header for the next response, and raises the revision of the stream to at least
    /// `revision`.
    fn advance_header(&self, revision: i64) -> pb::ResponseHeader {
        header::at(&self.worker.context, self.outbox.advance_revision(revision))
    }

    fn confirm_creation(&self, revision: i64, watch_id: i64) {
        self.outbox.push(EncodedResponse::of(&pb::WatchResponse {
            header: Some(self.advance_header(revision)),
            watch_id,
            created: true,
            ..pb::WatchResponse::default()
        }));
    }

    /// Tells the client that its watcher was not created.
    fn refuse(&self, revision: i64, reason: &str) {
        self.outbox.push(EncodedResponse::of(&pb::WatchResponse {
            header: Some(self.advance_header(revision)),
            watch_id: NO_WATCH_ID,
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..pb::WatchResponse::default()
        }));
    }

    /// Cancels a watcher and confirms that to the client. As in etcd, an unknown id gets no
    /// response.
    fn cancel(&mut self, watch_id: i64) {
        // A client that has chosen the id may cancel a watcher that is still delayed. The watcher
        // is then created first, so that the client gets both responses. The next watcher in the
        // queue inherits the reservation.
        if let Some(create) = self.delayed.take(watch_id) {
            self.create(create);
            if self.delayed.is_empty() {
                self.reservation = None;
            }
        }
        let watcher = self.ids.lock().known.remove(&watch_id);
        let Some(watcher) = watcher.filter(|it| !self.worker.watching.is_gone(*it)) else {
            return;
        };
        self.worker.watching.cancel([watcher]);
        self.outbox.push(EncodedResponse::of(&pb::WatchResponse {
            header: Some(self.advance_header(self.worker.watching.revision())),
            watch_id,
            canceled: true,
            ..pb::WatchResponse::default()
        }));
    }
}
