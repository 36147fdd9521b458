//! Starts and stops the threads that serve client connections, and assigns connections to them.
//! There are several threads for gRPC, and the thread `http`. Each has its own runtime, and a
//! `Worker` that holds its state for requests. `serving_thread.rs` contains what one thread does.
//!
//! A connection stays on its thread until it ends, with one exception: an HTTP/1 connection moves
//! from the thread `http` to a gRPC thread at its first request for the JSON gateway (`http1.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_domain::Fault;
use tokio::sync::{oneshot, watch};

use super::mailboxes::Mailboxes;
use super::serving_thread::{AcceptQueue, Accepted, start_thread};
use super::slots::{ConnectionSlot, CountedConnection, Slots};
use crate::api::auth::Serves;
use crate::api::limits::{ConnectionMemory, UnauthenticatedBudget};
use crate::api::{Context, Worker};
use crate::replica::write::proposer::THREADS_MAX;
use crate::tls::Connection;

/// The threads `http`, `admin` and `peers` have workers too.
const OTHER_WORKERS: usize = 3;

/// The workers of the process, and the means to stop the serving threads.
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

/// The queues of the serving threads, into which the listeners put accepted connections.
#[derive(Clone)]
pub(crate) struct ServingThreads {
    grpc: Vec<AcceptQueue>,
    http: AcceptQueue,
    pub unauthenticated: Arc<UnauthenticatedBudget>,
}

impl ServingThreads {
    /// Hands a connection to a thread. It must have been detached from the caller's runtime.
    ///
    /// HTTP/2 goes to the gRPC thread with the fewest connections. HTTP/1 begins on the thread
    /// `http`, so that probes and metrics do not wait behind thousands of gRPC calls.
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
            Slots { of_member: slot, of_thread: CountedConnection::new(&thread.connections) };
        // Sending fails only if the thread has ended. The connection is then closed.
        drop(thread.sender.send(Accepted { stream, is_http2, serves, slots, memory }).await);
    }
}

/// The number of threads that serve gRPC. `configured` is the setting; 0 means that core chooses.
pub(crate) fn grpc_thread_count(configured: usize) -> usize {
    let wanted = if configured == 0 { default_thread_count() } else { configured };
    wanted.min(THREADS_MAX - OTHER_WORKERS)
}

/// Half of the cores: the others are for consensus and the disk. With two or three cores there are
/// two threads, so that a long response on one does not delay all others.
fn default_thread_count() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (cores / 2).max(cores.min(2))
}

/// Starts the gRPC threads and the thread `http`. Also creates the workers for the threads `admin`
/// and `peers`, which are started elsewhere.
pub(crate) fn start(configured: usize, context: &Arc<Context>) -> Result<Workers, Fault> {
    let count = grpc_thread_count(configured);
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
