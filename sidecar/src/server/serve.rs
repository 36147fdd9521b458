//! Serves HTTP/1.1 on the sidecar's only thread, in such a way that slow or numerous clients cannot
//! keep a probe from being answered.
//!
//! * Each connection carries one request.
//! * At most 512 connections are open. To admit another, the server closes the oldest connection
//!   that has sent no request within 100 ms. If there is none, it closes the oldest connection
//!   whose client has not read its response within a second.
//! * The server yields to other tasks after it has accepted 16 connections or answered 16 requests.
//!   Otherwise the task that calls core, which must be polled several times per call, would starve.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1::Builder;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use metastore_messages::web::LINGER;
use tokio::io::{AsyncRead, AsyncWrite, copy, sink};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{Instant, sleep, timeout};
use tower::{ServiceExt, service_fn};
use tracing::{debug, warn};

/// Connections that are open at the same time.
pub const CONNECTIONS_MAX: usize = 512;
/// Connections that are accepted, and requests that are answered, before other tasks run.
const YIELD_AFTER: usize = 16;
/// The time for a whole request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a request head. The heads of all connections together take at most 8 MiB.
const HEAD_MAX: usize = 16 << 10;
/// How long a client may take to send its request while another client needs the connection's
/// slot.
const REQUEST_TIME: Duration = Duration::from_millis(100);
/// How long a client may take to read its response while another client needs the connection's
/// slot. All probes have a longer timeout.
const RESPONSE_TIME: Duration = Duration::from_secs(1);
/// How long a connection may last.
const AGE_MAX: Duration = Duration::from_secs(60);
/// The pause between two searches for a connection to close.
const SEARCH_PAUSE: Duration = Duration::from_millis(10);
/// The pause after an error that would come again at once, such as too many open files.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Accepts and serves connections until the future is dropped.
pub async fn serve(listener: Arc<TcpListener>, router: Router, connections_max: usize) {
    // Each request holds a permit while it yields once, which limits how many requests are answered
    // before other tasks run.
    let permits = Arc::new(Semaphore::new(YIELD_AFTER));
    let mut connections = Connections { open: Vec::new(), max: connections_max };
    let mut accepted = 0_usize;
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                // Responses are small; without this option the kernel may delay them.
                drop(stream.set_nodelay(true));
                connections.make_space().await;
                connections.add(stream, client, &router, &permits);
                accepted += 1;
                // Yield, so that the new connections read the requests that have already arrived.
                if accepted.is_multiple_of(YIELD_AFTER) || connections.are_full() {
                    yield_now().await;
                }
            }
            Err(error) if affects_only_one_connection(&error) => {}
            Err(error) => {
                warn!(%error, "the sidecar cannot accept a connection; check its limit of open files");
                sleep(ERROR_PAUSE).await;
            }
        }
    }
}

fn affects_only_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

struct Connections {
    /// In the order in which they were accepted. Some may have ended.
    open: Vec<Connection>,
    max: usize,
}

struct Connection {
    task: AbortHandle,
    progress: Arc<Progress>,
}

/// What a connection's task has seen of its client.
#[derive(Default)]
struct Progress {
    /// Set once [`REQUEST_TIME`] has passed and the task has read everything that the client sent
    /// in that time.
    is_request_due: AtomicBool,
    has_request: AtomicBool,
    /// When the request's handler began. The client's time to read the response counts from then,
    /// because any earlier delay is the sidecar's.
    handler_started_at: OnceLock<Instant>,
}

impl Progress {
    fn is_silent(&self) -> bool {
        self.is_request_due.load(Ordering::Relaxed) && !self.has_request.load(Ordering::Relaxed)
    }

    fn is_not_reading(&self) -> bool {
        self.handler_started_at.get().is_some_and(|at| at.elapsed() >= RESPONSE_TIME)
    }
}

impl Connections {
    fn are_full(&self) -> bool {
        self.open.len() >= self.max
    }

    /// Closes slow connections, or waits, until there is room for one more connection.
    async fn make_space(&mut self) {
        while self.are_full() {
            self.open.retain(|connection| !connection.task.is_finished());
            if !self.are_full() {
                return;
            }
            match self.slowest() {
                Some(index) => {
                    let slowest = self.open.remove(index);
                    slowest.task.abort();
                }
                None => sleep(SEARCH_PAUSE).await,
            }
        }
    }

    /// The index of the connection to close: the oldest whose request is overdue, or else the
    /// oldest whose client does not read its response.
    fn slowest(&self) -> Option<usize> {
        let silent = self.open.iter().position(|it| it.progress.is_silent());
        silent.or_else(|| self.open.iter().position(|it| it.progress.is_not_reading()))
    }

    fn add<T>(&mut self, stream: T, client: SocketAddr, router: &Router, permits: &Arc<Semaphore>)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let progress = Arc::<Progress>::default();
        let serving = serve_one_request(
            stream,
            client,
            router.clone(),
            Arc::clone(permits),
            Arc::clone(&progress),
        );
        let timing = mark_request_due(Arc::clone(&progress));
        let task = tokio::spawn(async {
            // `biased` polls `serving` first, which `mark_request_due` relies on.
            tokio::select! {
                biased;
                () = serving => {}
                never = timing => match never {},
            }
        });
        self.open.push(Connection { task: task.abort_handle(), progress });
    }
}

/// Sets `is_request_due` after [`REQUEST_TIME`], and never returns.
///
/// The connection's task polls this future only after it has tried to read. Comparing timestamps
/// instead would blame the client for time in which the sidecar got no CPU.
async fn mark_request_due(progress: Arc<Progress>) -> Infallible {
    sleep(REQUEST_TIME).await;
    // The runtime polls the sockets before it resumes a task that has yielded.
    yield_now().await;
    progress.is_request_due.store(true, Ordering::Relaxed);
    pending().await
}

/// Answers the connection's only request, and records the client's `progress`.
async fn serve_one_request<T>(
    mut stream: T,
    client: SocketAddr,
    router: Router,
    permits: Arc<Semaphore>,
    progress: Arc<Progress>,
) where
    T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // hyper consumes the request, so the service notes here whether it has a body.
    let has_body = &AtomicBool::new(false);
    let service = service_fn(move |request: Request<Incoming>| {
        has_body.store(!request.body().is_end_stream(), Ordering::Relaxed);
        progress.has_request.store(true, Ordering::Relaxed);
        let request = with_client(request, client);
        let router = router.clone();
        let permits = Arc::clone(&permits);
        let progress = Arc::clone(&progress);
        async move {
            // Let the other ready tasks run before this request is handled.
            let permit = permits.acquire().await;
            yield_now().await;
            drop(permit);
            progress.handler_started_at.get_or_init(Instant::now);
            router.oneshot(request).await
        }
    });
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.max_buf_size(HEAD_MAX).keep_alive(false).half_close(true);
    let service = TowerToHyperService::new(service);
    let served = timeout(AGE_MAX, builder.serve_connection(TokioIo::new(&mut stream), service));
    if let Ok(Err(error)) = served.await {
        debug!(%error, "a connection failed");
    } else if has_body.load(Ordering::Relaxed) {
        // No handler reads a request body, so discard it here. Closing a socket with unread input
        // would reset the connection, and the client could lose the response.
        drop(timeout(LINGER, copy(&mut stream, &mut sink())).await);
    }
}

/// Adds the address of the client, by which `guard.rs` limits the rate of requests.
fn with_client<B>(mut request: Request<B>, client: SocketAddr) -> Request<B> {
    request.extensions_mut().insert(ConnectInfo(client));
    request
}

#[cfg(test)]
#[path = "serve_tests.rs"]
mod tests;
