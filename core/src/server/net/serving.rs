//! The threads that serve client connections: several for gRPC, and the thread `http`. Each has its
//! own runtime, and a `Worker` that holds its state for requests.
//!
//! A connection stays on its thread until it ends, with one exception: an HTTP/1 connection moves
//! from the thread `http` to a gRPC thread at its first request for the JSON gateway (`http1.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::Request;
use metastore_domain::Fault;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot, watch};

use super::http1::Http1;
use super::http2;
use super::http2_accounting::Accounting;
use super::mailboxes::Mailboxes;
use super::unsent::BoundedWrites;
use crate::api::auth::{Remote, Serves};
use crate::api::grpc::request_body::BodySource;
use crate::api::grpc::window::Http2Body;
use crate::api::limits::{ConnectionMemory, Held, Share, UnauthenticatedBudget};
use crate::api::{Context, Worker, router};
use crate::replica::write::proposer::THREADS_MAX;
use crate::server::threads::spawn_serving;
use crate::tls::Connection;

/// The threads `http`, `admin` and `peers` have workers too.
const OTHER_WORKERS: usize = 3;
/// The number of accepted connections that may wait in the queue of a thread.
const QUEUE: usize = 256;
/// A connection beyond the limit of connections is closed after this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// A thread that stops checks at this interval whether calls are under way. It ends when its
/// connections are closed, after `QUIET_ROUNDS` rounds if it saw no call, or `SENDING_ROUNDS`
/// rounds after the last call.
const DRAIN_ROUND: Duration = Duration::from_millis(10);
const QUIET_ROUNDS: usize = 20;
/// Rounds after the last call in which its connection may still be sending the response.
const SENDING_ROUNDS: usize = 200;

/// All serving threads.
pub(crate) struct Workers {
    pub threads: ServingThreads,
    pub mailboxes: Mailboxes,
    /// The workers of the gRPC threads, which have all watchers.
    pub grpc: Vec<Arc<Worker>>,
    /// The worker of the admin API. It has no client connections.
    pub admin: Arc<Worker>,
    /// The worker of the thread `peers`.
    pub peers: Arc<Worker>,
    ended: Vec<oneshot::Receiver<()>>,
    stop: watch::Sender<bool>,
}

/// The serving threads, for the tasks that accept connections.
#[derive(Clone)]
pub(crate) struct ServingThreads {
    grpc: Vec<AcceptQueue>,
    http: AcceptQueue,
    pub unauthenticated: Arc<UnauthenticatedBudget>,
}

/// One thread's count of connections, and its queue of new ones. The thread stops when all senders
/// are dropped.
#[derive(Clone)]
struct AcceptQueue {
    connections: Arc<AtomicUsize>,
    sender: mpsc::Sender<Accepted>,
}

/// An accepted connection, on its way to a thread.
struct Accepted {
    stream: Connection,
    is_http2: bool,
    serves: Serves,
    slots: Slots,
    memory: Arc<ConnectionMemory>,
}

/// The queue through which the thread `http` moves connections to a gRPC thread. Unlike the queue
/// in `AcceptQueue`, it does not keep the gRPC thread running while it is open.
#[derive(Clone)]
struct MoveQueue {
    connections: Arc<AtomicUsize>,
    sender: mpsc::Sender<Moved>,
}

/// A connection with a request for the JSON gateway, and the counters of open connections.
type Moved = (Http1, Slots);

/// Counts a connection in the member's total and in its thread's total, until it is dropped.
struct Slots {
    of_member: ConnectionSlot,
    of_thread: ConnectionSlot,
}

/// Counts a connection until it is dropped.
pub(crate) struct ConnectionSlot {
    counter: Arc<AtomicUsize>,
    /// The connection's charge to the memory budget. It is `None` for a connection beyond the
    /// limit, which may only carry a health probe.
    pub(super) memory: Option<Share>,
}

impl ConnectionSlot {
    pub(super) fn count(counter: &Arc<AtomicUsize>) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self { counter: Arc::clone(counter), memory: None }
    }

    pub(super) fn is_beyond_limit(&self) -> bool {
        self.memory.is_none()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.counter.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ServingThreads {
    /// Hands a detached connection to a thread. HTTP/2 goes to the gRPC thread with the fewest
    /// connections. HTTP/1 begins on the thread `http`, so that probes and metrics do not wait
    /// behind thousands of gRPC calls.
    pub(crate) async fn assign(
        &self,
        stream: Connection,
        is_http2: bool,
        serves: Serves,
        slot: ConnectionSlot,
        memory: Arc<ConnectionMemory>,
    ) {
        let least_busy = self.grpc.iter().min_by_key(|it| it.connections.load(Ordering::Relaxed));
        let thread = match least_busy {
            Some(least_busy) if is_http2 && serves != Serves::Metrics => least_busy,
            _ => &self.http,
        };
        let slots =
            Slots { of_member: slot, of_thread: ConnectionSlot::count(&thread.connections) };
        // Sending fails only if the thread has ended. The connection is then closed.
        drop(thread.sender.send(Accepted { stream, is_http2, serves, slots, memory }).await);
    }
}

/// The number of threads that serve gRPC. `configured` is the setting; 0 means that core chooses.
pub(crate) fn threads(configured: usize) -> usize {
    let wanted = if configured == 0 { default_threads() } else { configured };
    wanted.min(THREADS_MAX - OTHER_WORKERS)
}

/// Starts the gRPC threads and the thread `http`. Also creates the workers for the threads `admin`
/// and `peers`, which are started elsewhere.
pub(crate) fn start(configured: usize, context: &Arc<Context>) -> Result<Workers, Fault> {
    let count = threads(configured);
    let (stop, stopping) = watch::channel(false);
    let mut all_workers = Vec::new();
    let grpc_workers: Vec<_> = (0..count).map(|_| add_worker(&mut all_workers, context)).collect();

    let mut grpc = Vec::new();
    let mut move_queues = Vec::new();
    let mut ended = Vec::new();
    for (number, worker) in grpc_workers.iter().enumerate() {
        let thread =
            start_thread(format!("serve-{number}"), Arc::clone(worker), &stopping, Vec::new())?;
        grpc.push(thread.accept_queue);
        move_queues.push(thread.move_queue);
        ended.push(thread.ended);
    }
    let http_worker = add_worker(&mut all_workers, context);
    let http = start_thread("http".to_owned(), http_worker, &stopping, move_queues)?;
    ended.push(http.ended);

    let unauthenticated = Arc::clone(&context.admission.unauthenticated);
    let threads = ServingThreads { grpc, http: http.accept_queue, unauthenticated };
    let admin = add_worker(&mut all_workers, context);
    let peers = add_worker(&mut all_workers, context);
    let mailboxes = Mailboxes::new(all_workers, count);
    Ok(Workers { threads, mailboxes, grpc: grpc_workers, admin, peers, ended, stop })
}

/// Creates a worker whose number is its position in `all_workers`.
fn add_worker(all_workers: &mut Vec<Arc<Worker>>, context: &Arc<Context>) -> Arc<Worker> {
    let worker = Worker::new(all_workers.len(), Arc::clone(context));
    all_workers.push(Arc::clone(&worker));
    worker
}

struct StartedThread {
    accept_queue: AcceptQueue,
    move_queue: MoveQueue,
    ended: oneshot::Receiver<()>,
}

/// Starts one serving thread. `move_queues` is empty unless it is the thread `http`.
fn start_thread(
    name: String,
    worker: Arc<Worker>,
    stopping: &watch::Receiver<bool>,
    move_queues: Vec<MoveQueue>,
) -> Result<StartedThread, Fault> {
    let (accepted_sender, accepted) = mpsc::channel(QUEUE);
    let (moved_sender, moved) = mpsc::channel(QUEUE);
    let (end, ended) = oneshot::channel();
    let connections = Arc::<AtomicUsize>::default();
    let pool_threads = worker.context.admission.read_pools.threads;
    let thread = Thread {
        worker,
        connections: Arc::clone(&connections),
        stopping: stopping.clone(),
        move_queues,
    };
    spawn_serving(name, pool_threads, move |runtime| {
        Arc::new(thread).run(runtime, Arrivals { accepted, moved }, end);
    })?;
    Ok(StartedThread {
        accept_queue: AcceptQueue {
            connections: Arc::clone(&connections),
            sender: accepted_sender,
        },
        move_queue: MoveQueue { connections, sender: moved_sender },
        ended,
    })
}

/// Half of the cores: the others are for consensus and the disk. With two or three cores there are
/// two threads, so that a long response on one does not delay all others.
fn default_threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (cores / 2).max(cores.min(2))
}

impl Workers {
    /// Closes all connections. Calls under way have at most `grace` to finish.
    pub(crate) async fn stop(self, grace: Duration) {
        self.stop.send_replace(true);
        drop(self.threads);
        let all = async {
            for ended in self.ended {
                // An error means that the thread is gone: it has ended too.
                drop(ended.await);
            }
        };
        if tokio::time::timeout(grace, all).await.is_err() {
            tracing::warn!(?grace, "some requests did not finish before the shutdown");
        }
    }
}

struct Thread {
    worker: Arc<Worker>,
    connections: Arc<AtomicUsize>,
    stopping: watch::Receiver<bool>,
    /// The gRPC threads, if this is the thread `http`.
    move_queues: Vec<MoveQueue>,
}

/// The receiving ends of a thread's [`AcceptQueue`] and [`MoveQueue`].
struct Arrivals {
    accepted: mpsc::Receiver<Accepted>,
    moved: mpsc::Receiver<Moved>,
}

impl Thread {
    fn run(self: Arc<Self>, runtime: Runtime, arrivals: Arrivals, end: oneshot::Sender<()>) {
        runtime.block_on(self.serve(arrivals));
        runtime.shutdown_timeout(Duration::from_millis(100));
        // The receiver is gone if the grace period is over.
        let _late = end.send(());
    }

    fn spawn_worker_tasks(&self) {
        let interval = self.worker.context.settings().watch.progress_notify_interval;
        tokio::spawn(Arc::clone(&self.worker).dispatch_mail());
        tokio::spawn(Arc::clone(&self.worker).deliver_waiting_events());
        let worker = Arc::clone(&self.worker);
        tokio::spawn(async move { worker.watching.catch_up().await });
        tokio::spawn(notify_progress(Arc::clone(&self.worker), interval));
        tokio::spawn(mark_lagging_clients(Arc::clone(&self.worker)));
        let serves_grpc = self.move_queues.is_empty();
        if serves_grpc {
            tokio::spawn(Arc::clone(&self.worker).probe_reads());
        }
    }

    async fn serve(self: Arc<Self>, arrivals: Arrivals) {
        let Arrivals { mut accepted, mut moved } = arrivals;
        self.spawn_worker_tasks();
        let thread = Arc::clone(&self);
        tokio::spawn(async move {
            while let Some((connection, slots)) = moved.recv().await {
                connection.assign_worker(&thread.worker);
                tokio::spawn(Arc::clone(&thread).serve_http1(connection, slots));
            }
        });

        while let Some(Accepted { stream, is_http2, serves, slots, memory }) = accepted.recv().await
        {
            let client = stream.address();
            let common_name = stream.common_name();
            tracing::debug!(%client, ?common_name, "a client has connected");
            let context = &self.worker.context;
            let mut remote = Remote::new(&context.admission.rates, client, common_name, memory);
            remote.note_certificate(&context.replica.status.auth());
            remote.is_beyond_limit = slots.of_member.memory.is_none();
            remote.has_tls = stream.has_tls();
            let thread = Arc::clone(&self);
            let remote = Arc::new(remote.restricted_to(serves));
            if is_http2 {
                tokio::spawn(thread.serve_http2(stream, remote, slots));
            } else {
                let connection = Http1::new(stream, Arc::clone(&self.worker), remote);
                tokio::spawn(thread.serve_http1(connection, slots));
            }
        }
        self.drain().await;
    }

    async fn serve_http1(self: Arc<Self>, connection: Http1, slots: Slots) {
        let Slots { of_member, of_thread: _of_this_thread } = slots;
        let remote = connection.remote();
        let serving = self.unless_evicted(&remote, connection.serve(self.until_going_away()));
        let served = if remote.is_beyond_limit {
            Box::pin(tokio::time::timeout(PROBE_TIMEOUT, serving)).await.ok().flatten()
        } else {
            serving.await
        };
        // A connection is returned only if it has to move to a gRPC thread. Otherwise it has
        // closed, timed out, or been evicted.
        let Some(connection) = served.flatten() else { return };
        let least_busy =
            self.move_queues.iter().min_by_key(|it| it.connections.load(Ordering::Relaxed));
        if let Some(MoveQueue { connections, sender }) = least_busy {
            let slots = Slots { of_member, of_thread: ConnectionSlot::count(connections) };
            // Sending fails only if the thread has ended. The connection is then closed.
            drop(sender.send((connection, slots)).await);
        }
    }

    async fn serve_http2(self: Arc<Self>, stream: Connection, remote: Arc<Remote>, _slots: Slots) {
        let worker = &self.worker;
        let streams_max = worker.context.settings().listen.max_concurrent_streams;
        let route = |request: Request<Http2Body>| {
            router::serve(Arc::clone(worker), Arc::clone(&remote), request.map(BodySource::Http2))
        };
        let stream = BoundedWrites::new(stream, &worker.context, &remote);
        let accounting = accounting(Arc::clone(&worker.context), Arc::clone(&remote));
        let serving =
            Box::pin(http2::serve(stream, streams_max, route, accounting, self.until_going_away()));
        let ended = self.unless_evicted(&remote, serving).await;
        if let Some(Err(error)) = ended
            && http2::is_misuse(&error)
        {
            let abuse = &worker.context.telemetry.abuse;
            abuse.log(remote.connection.address, "its connection broke a limit of HTTP/2");
        }
    }

    /// Runs `serving`. Returns `None` if the connection is evicted to make room for others.
    async fn unless_evicted<T>(
        &self,
        remote: &Remote,
        serving: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            reason = remote.memory.evicted() => {
                self.worker.context.telemetry.abuse.log(remote.connection.address, reason);
                None
            }
            served = serving => Some(served),
        }
    }

    /// Returns when the connection should take no further request, because core is stopping or this
    /// member cannot serve.
    async fn until_going_away(&self) {
        let mut stopping = self.stopping.clone();
        tokio::select! {
            () = async { drop(stopping.wait_for(|it| *it).await) } => {}
            () = self.worker.context.wait_until_shed() => {}
        }
    }

    /// Ends the watch streams, and waits for the calls that end by themselves. The remaining
    /// connections are closed when the runtime shuts down. They are idle or carry lease keep-alive
    /// streams, whose clients continue at another member.
    async fn drain(&self) {
        self.worker.end_streams();
        self.worker.context.queues.stop();
        let mut rounds_left = QUIET_ROUNDS;
        while self.connections.load(Ordering::Relaxed) > 0 && rounds_left > 0 {
            tokio::time::sleep(DRAIN_ROUND).await;
            let is_busy = self.worker.finite_calls.load(Ordering::Relaxed) > 0;
            rounds_left = if is_busy { SENDING_ROUNDS } else { rounds_left - 1 };
        }
    }
}

fn accounting(context: Arc<Context>, remote: Arc<Remote>) -> Arc<Accounting> {
    let budget = Arc::clone(&context.admission.memory);
    let buffers = Arc::new(budget.share(Held::Buffers, &remote.connection.client.memory));
    let connection_memory = Arc::clone(&remote.memory);
    let note_buffers = Box::new(move |bytes| connection_memory.note_buffers(bytes));
    let confirm_reset = Box::new(move |stalled| {
        let must_reset = remote.must_be_reset(&context.admission.memory, stalled);
        if must_reset {
            context.telemetry.note_stall(remote.connection.address);
        }
        must_reset
    });
    Arc::new(Accounting {
        budget,
        buffers,
        note_buffers,
        confirm_reset,
        last_unblocked: Mutex::new(None),
    })
}

async fn mark_lagging_clients(worker: Arc<Worker>) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        worker.watching.mark_lagging_clients();
    }
}

async fn notify_progress(worker: Arc<Worker>, interval: Duration) {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // Process the mailbox first, so that a notification reports the newest revision even if no
        // watcher wanted that revision's events.
        worker.dispatch();
        worker.watching.notify_progress();
    }
}
