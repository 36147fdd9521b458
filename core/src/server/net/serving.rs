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
use super::http2::{self, Accounting};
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

/// The number of accepted connections that may wait in the queue of a thread.
const QUEUE: usize = 256;
/// A connection beyond the limit of connections is closed after this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// A thread that stops checks at this interval whether calls are under way. It ends when its
/// connections are closed, after `QUIET_ROUNDS` rounds if it saw no call, or `SENDING_ROUNDS`
/// rounds after the last call.
const ROUND: Duration = Duration::from_millis(10);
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
    grpc: Vec<Serving>,
    http: Serving,
    pub unauthenticated: Arc<UnauthenticatedBudget>,
}

/// One thread's count of connections, and its queue of new ones. The thread stops when all senders
/// are dropped.
#[derive(Clone)]
struct Serving {
    connections: Arc<AtomicUsize>,
    sender: mpsc::Sender<Accepted>,
}

/// An accepted connection, and the counters of open connections.
struct Accepted {
    stream: Connection,
    is_http2: bool,
    serves: Serves,
    counted: Counted,
    memory: Arc<ConnectionMemory>,
}

/// The queue through which the thread `http` moves connections to a gRPC thread. Unlike the queue
/// in `Serving`, it does not keep the gRPC thread running while it is open.
#[derive(Clone)]
struct Target {
    connections: Arc<AtomicUsize>,
    sender: mpsc::Sender<Moved>,
}

/// A connection with a request for the JSON gateway, and the counters of open connections.
type Moved = (Http1, Counted);

/// Counts a connection in the member's total and in its thread's total, until it is dropped.
struct Counted {
    of_member: Open,
    of_thread: Open,
}

/// Counts a connection until it is dropped.
pub(crate) struct Open {
    counter: Arc<AtomicUsize>,
    /// The connection's charge to the memory budget. It is `None` for a connection beyond the
    /// limit, which may only carry a health probe.
    pub(super) memory: Option<Share>,
}

impl Open {
    pub(super) fn count(counter: &Arc<AtomicUsize>) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self { counter: Arc::clone(counter), memory: None }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.counter.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ServingThreads {
    /// Hands a detached connection to a thread. HTTP/2 goes to the gRPC thread with the fewest
    /// connections. HTTP/1 begins on the thread `http`, so that probes and metrics do not wait
    /// behind thousands of gRPC calls.
    pub(crate) async fn take(
        &self,
        stream: Connection,
        is_http2: bool,
        serves: Serves,
        open: Open,
        memory: Arc<ConnectionMemory>,
    ) {
        let least_busy = self.grpc.iter().min_by_key(|it| it.connections.load(Ordering::Relaxed));
        let thread = match least_busy {
            Some(least_busy) if is_http2 && serves != Serves::Metrics => least_busy,
            _ => &self.http,
        };
        let counted = Counted { of_member: open, of_thread: Open::count(&thread.connections) };
        // Sending fails only if the thread has ended. The connection is then closed.
        drop(thread.sender.send(Accepted { stream, is_http2, serves, counted, memory }).await);
    }
}

/// The number of threads that serve gRPC. `configured` is the setting; 0 means that core chooses.
pub(crate) fn threads(configured: usize) -> usize {
    let wanted = if configured == 0 { default_threads() } else { configured };
    // The threads `http`, `admin` and `peers` have workers too.
    wanted.min(THREADS_MAX - 3)
}

/// Starts the gRPC threads and the thread `http`. Also creates the workers for the threads `admin`
/// and `peers`, which are started elsewhere.
pub(crate) fn start(configured: usize, context: &Arc<Context>) -> Result<Workers, Fault> {
    let count = threads(configured);
    let (stop, stopping) = watch::channel(false);
    let mut all = Vec::new();
    let mut next_worker = || {
        let worker = Worker::new(all.len(), Arc::clone(context));
        all.push(Arc::clone(&worker));
        worker
    };
    let mut ended = Vec::new();
    let mut start_thread = |name: String, worker, targets| {
        let (sender, accepted) = mpsc::channel(QUEUE);
        let (moved_sender, moved) = mpsc::channel(QUEUE);
        let (end, ending) = oneshot::channel();
        let connections = Arc::<AtomicUsize>::default();
        let stopping = stopping.clone();
        let thread = Thread { worker, connections: Arc::clone(&connections), stopping, targets };
        spawn_serving(name, context.admission.read_pools.threads, move |runtime| {
            Arc::new(thread).run(runtime, (accepted, moved), end);
        })?;
        ended.push(ending);
        let target = Target { connections: Arc::clone(&connections), sender: moved_sender };
        Ok::<_, Fault>((Serving { connections, sender }, target))
    };

    let workers: Vec<_> = (0..count).map(|_| next_worker()).collect();
    let numbered = workers.iter().cloned().enumerate();
    let grpc = numbered
        .map(|(number, worker)| start_thread(format!("serve-{number}"), worker, Vec::new()));
    let (grpc, targets) = grpc.collect::<Result<(Vec<_>, Vec<_>), _>>()?;
    let (http, _target) = start_thread("http".to_owned(), next_worker(), targets)?;
    let unauthenticated = Arc::clone(&context.admission.unauthenticated);
    let threads = ServingThreads { grpc, http, unauthenticated };
    let admin = next_worker();
    let peers = next_worker();
    let mailboxes = Mailboxes::new(all, count);
    Ok(Workers { threads, mailboxes, grpc: workers, admin, peers, ended, stop })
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
    targets: Vec<Target>,
}

type Arrivals = (mpsc::Receiver<Accepted>, mpsc::Receiver<Moved>);

impl Thread {
    fn run(self: Arc<Self>, runtime: Runtime, arrivals: Arrivals, end: oneshot::Sender<()>) {
        runtime.block_on(self.serve(arrivals));
        runtime.shutdown_timeout(Duration::from_millis(100));
        // The receiver is gone if the grace period is over.
        let _late = end.send(());
    }

    async fn serve(self: Arc<Self>, (mut accepted, mut moved): Arrivals) {
        let interval = self.worker.context.settings().watch.progress_notify_interval;
        tokio::spawn(Arc::clone(&self.worker).dispatch_mail());
        tokio::spawn(Arc::clone(&self.worker).deliver_waiting_events());
        let worker = Arc::clone(&self.worker);
        tokio::spawn(async move { worker.watching.catch_up().await });
        tokio::spawn(notify_progress(Arc::clone(&self.worker), interval));
        tokio::spawn(mark_lagging_clients(Arc::clone(&self.worker)));
        let serves_grpc = self.targets.is_empty();
        if serves_grpc {
            tokio::spawn(Arc::clone(&self.worker).probe_reads());
        }
        let thread = Arc::clone(&self);
        tokio::spawn(async move {
            while let Some((connection, counted)) = moved.recv().await {
                connection.arrive(&thread.worker);
                tokio::spawn(Arc::clone(&thread).serve_http1(connection, counted));
            }
        });

        while let Some(Accepted { stream, is_http2, serves, counted, memory }) =
            accepted.recv().await
        {
            let client = stream.address();
            let common_name = stream.common_name();
            tracing::debug!(%client, ?common_name, "a client has connected");
            let context = &self.worker.context;
            let mut remote = Remote::new(&context.admission.rates, client, common_name, memory);
            remote.note_certificate(&context.replica.status.auth());
            remote.is_beyond_limit = counted.of_member.memory.is_none();
            remote.has_tls = stream.has_tls();
            let thread = Arc::clone(&self);
            let remote = Arc::new(remote.served_only(serves));
            if is_http2 {
                tokio::spawn(thread.serve_http2(stream, remote, counted));
            } else {
                let connection = Http1::new(stream, Arc::clone(&self.worker), remote);
                tokio::spawn(thread.serve_http1(connection, counted));
            }
        }
        self.drain().await;
    }

    async fn serve_http1(self: Arc<Self>, connection: Http1, counted: Counted) {
        let Counted { of_member, of_thread: _of_this_thread } = counted;
        let remote = connection.remote();
        let serving = self.unless_evicted(&remote, connection.serve(self.goes_away()));
        let served = if remote.is_beyond_limit {
            Box::pin(tokio::time::timeout(PROBE_TIMEOUT, serving)).await.ok().flatten()
        } else {
            serving.await
        };
        // A connection is returned only if it has to move to a gRPC thread.
        let Some(connection) = served.flatten() else { return };
        let least_busy =
            self.targets.iter().min_by_key(|it| it.connections.load(Ordering::Relaxed));
        if let Some(Target { connections, sender }) = least_busy {
            let counted = Counted { of_member, of_thread: Open::count(connections) };
            // Sending fails only if the thread has ended. The connection is then closed.
            drop(sender.send((connection, counted)).await);
        }
    }

    async fn serve_http2(
        self: Arc<Self>,
        stream: Connection,
        remote: Arc<Remote>,
        _counted: Counted,
    ) {
        let worker = &self.worker;
        let streams_max = worker.context.settings().listen.max_concurrent_streams;
        let route = |request: Request<Http2Body>| {
            router::serve(Arc::clone(worker), Arc::clone(&remote), request.map(BodySource::Http2))
        };
        let stream = BoundedWrites::new(stream, &worker.context, &remote);
        let accounting = accounting(Arc::clone(&worker.context), Arc::clone(&remote));
        let serving =
            Box::pin(http2::serve(stream, streams_max, route, accounting, self.goes_away()));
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
    async fn goes_away(&self) {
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
            tokio::time::sleep(ROUND).await;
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
    let resets_stalled = Box::new(move |stalled| {
        let must_reset = remote.must_yield(&context.admission.memory, stalled);
        if must_reset {
            context.telemetry.note_stall(remote.connection.address);
        }
        must_reset
    });
    Arc::new(Accounting {
        budget,
        buffers,
        note_buffers,
        resets_stalled,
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
