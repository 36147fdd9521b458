//! One thread that serves client connections: either a gRPC thread or the thread `http`
//! (`serving.rs`). It takes connections from its queues, and runs the periodic tasks of its
//! `Worker`, which holds its state for requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::Request;
use metastore_domain::Fault;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot, watch};

use super::http1::Http1;
use super::http2;
use super::http2_accounting::Accounting;
use super::slots::{CountedConnection, Slots};
use super::unsent::BoundedWrites;
use crate::api::auth::{Remote, Serves};
use crate::api::grpc::request_body::BodySource;
use crate::api::grpc::window::Http2Body;
use crate::api::limits::ConnectionMemory;
use crate::api::{Worker, router};
use crate::server::standby::access;
use crate::server::threads::spawn_serving;
use crate::tls::Connection;

/// The number of connections that may wait in each queue of a thread.
const QUEUE_CAPACITY: usize = 256;
/// A connection beyond the limit of connections may only carry a health probe, and is closed after
/// this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// A thread that stops checks at this interval whether its connections are closed.
const DRAIN_ROUND: Duration = Duration::from_millis(10);
/// How many rounds the thread waits for its connections if it sees no call under way.
const QUIET_ROUNDS: usize = 20;
/// How many rounds it waits after the last call, whose response may still be being sent.
const SENDING_ROUNDS: usize = 200;

/// One thread's count of connections, and its queue of new ones. The thread stops when all senders
/// are dropped.
#[derive(Clone)]
pub(super) struct AcceptQueue {
    pub connections: Arc<AtomicUsize>,
    pub sender: mpsc::Sender<Accepted>,
}

/// An accepted connection, on its way to a thread.
pub(super) struct Accepted {
    pub stream: Connection,
    pub is_http2: bool,
    pub serves: Serves,
    pub slots: Slots,
    pub memory: Arc<ConnectionMemory>,
}

/// The queue through which the thread `http` moves a connection to a gRPC thread, at its first
/// request for the JSON gateway. Unlike [`AcceptQueue`], it does not keep that thread running.
#[derive(Clone)]
pub(super) struct MoveQueue {
    connections: Arc<AtomicUsize>,
    sender: mpsc::Sender<Moved>,
}

/// A connection with a request for the JSON gateway, and the counters of open connections.
type Moved = (Http1, Slots);

pub(super) struct StartedThread {
    pub accept_queue: AcceptQueue,
    pub move_queue: MoveQueue,
    pub ended: oneshot::Receiver<()>,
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

/// Starts one serving thread. `move_queues` is empty unless it is the thread `http`.
pub(super) fn start_thread(
    name: String,
    worker: Arc<Worker>,
    stopping: &watch::Receiver<bool>,
    move_queues: Vec<MoveQueue>,
) -> Result<StartedThread, Fault> {
    let (accepted_sender, accepted) = mpsc::channel(QUEUE_CAPACITY);
    let (moved_sender, moved) = mpsc::channel(QUEUE_CAPACITY);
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
            remote.is_beyond_limit = slots.of_member.is_beyond_limit();
            remote.has_tls = stream.has_tls();
            remote.lacks_certificate =
                access::lacks_certificate(&context.settings(), client, remote.has_tls);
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
        // This thread counts the connection until the function returns.
        let Slots { of_member, of_thread: _counted_here } = slots;
        let remote = connection.remote();
        let serving = self.unless_evicted(&remote, connection.serve(self.until_going_away()));
        let served = if remote.is_beyond_limit {
            let Ok(served) = Box::pin(tokio::time::timeout(PROBE_TIMEOUT, serving)).await else {
                return;
            };
            served
        } else {
            serving.await
        };
        // A connection is returned only if it has to move to a gRPC thread. Otherwise it has closed
        // or been evicted.
        let Some(connection) = served.flatten() else { return };
        let least_busy =
            self.move_queues.iter().min_by_key(|it| it.connections.load(Ordering::Relaxed));
        if let Some(MoveQueue { connections, sender }) = least_busy {
            let slots = Slots { of_member, of_thread: CountedConnection::new(connections) };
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
        let accounting = Accounting::new(Arc::clone(&worker.context), Arc::clone(&remote));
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

    /// Returns when the connection should take no further request, because core is stopping, or
    /// because this member cannot serve and *sheds* its clients, so that they try another member.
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
