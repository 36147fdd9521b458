//! A connection of HTTP/1, which can move to another thread in the middle of a request.
//!
//! It begins on the thread `http`, where probes do not wait behind load. With its first request for
//! the JSON gateway it moves to a serving thread, and stays there: only those get watch events, and
//! their number grows with the processors.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::rt::{Sleep, Timer};
use hyper::server::conn::http1::{Builder, UpgradeableConnection};
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::api::Worker;
use crate::api::auth::Remote;
use crate::api::http::gateway::is_gateway_path;
use crate::api::router::{self, CountedBody};
use crate::tls::Connection;

/// The longest head of a request, and the most that a connection buffers in each direction.
const BUFFER_BYTES: usize = 64 << 10;
/// A connection of the gateway may be idle for this time, besides the HTTP library's 30 s. Clients
/// should close it first: they cannot repeat a write that has crossed the server's close.
const IDLE_BETWEEN_CALLS: Duration = Duration::from_secs(600);

pub(super) struct Http1 {
    connection: Pin<Box<UpgradeableConnection<TokioIo<Socket>, Requests>>>,
    place: Arc<Place>,
    /// Ends when the socket is dropped. A websocket keeps it after the end of `connection`.
    closed: oneshot::Receiver<Infallible>,
}

/// Where a connection is served.
struct Place {
    remote: Arc<Remote>,
    first: Arc<Worker>,
    /// The worker of the serving thread, once the connection is there.
    serving: OnceLock<Arc<Worker>>,
    wants_to_move: AtomicBool,
}

impl Http1 {
    pub(super) fn new(stream: Connection, first: Arc<Worker>, remote: Arc<Remote>) -> Self {
        let (serving, wants_to_move) = Default::default();
        let place = Arc::new(Place { remote, first, serving, wants_to_move });
        let (open, closed) = oneshot::channel();
        let socket = Socket { stream, moves_with: Some(Arc::clone(&place)), _open: open };
        let connection = Builder::new()
            .timer(HeadTimer(Arc::clone(&place)))
            .max_buf_size(BUFFER_BYTES)
            .serve_connection(TokioIo::new(socket), Requests(Arc::clone(&place)));
        Self { connection: Box::pin(connection.with_upgrades()), place, closed }
    }

    /// Must be called on the thread of `worker`, before the connection is served there.
    pub(super) fn arrive(&self, worker: &Arc<Worker>) {
        self.place.serving.get_or_init(|| Arc::clone(worker));
    }

    /// Serves requests until the socket is closed, or returns the connection because it has to
    /// move. After `goes_away`, the request under way is the last.
    pub(super) async fn serve(mut self, goes_away: impl Future<Output = ()>) -> Option<Self> {
        let mut goes_away = std::pin::pin!(Some(goes_away));
        let has_to_move = poll_fn(|cx| {
            if goes_away.as_mut().as_pin_mut().is_some_and(|it| it.poll(cx).is_ready()) {
                goes_away.set(None);
                self.connection.as_mut().graceful_shutdown();
            }
            match self.connection.as_mut().poll(cx) {
                Poll::Ready(_ended) => Poll::Ready(false),
                Poll::Pending if self.place.wants_to_move.swap(false, Ordering::Relaxed) => {
                    Poll::Ready(true)
                }
                Poll::Pending => Poll::Pending,
            }
        });
        if has_to_move.await {
            return Some(self);
        }
        drop(self.connection);
        let _closed = self.closed.await;
        None
    }
}

/// The timer for the head of the next request.
struct HeadTimer(Arc<Place>);

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(Instant::now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let more = self.0.serving.get().map_or(Duration::ZERO, |_| IDLE_BETWEEN_CALLS);
        TokioTimer::new().sleep_until(deadline + more)
    }
}

struct Requests(Arc<Place>);

impl Service<Request<Incoming>> for Requests {
    type Response = Response<CountedBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let (place, is_json) = (Arc::clone(&self.0), is_gateway_path(request.uri().path()));
        Box::pin(async move {
            // Needs no waker: the task on the next thread polls the connection when it starts.
            let worker = poll_fn(|_| match place.serving.get() {
                Some(worker) => Poll::Ready(Arc::clone(worker)),
                None if is_json => {
                    place.wants_to_move.store(true, Ordering::Relaxed);
                    Poll::Pending
                }
                None => Poll::Ready(Arc::clone(&place.first)),
            });
            router::serve(worker.await, Arc::clone(&place.remote), request).await
        })
    }
}

/// Joins the runtime of the serving thread when it is first used there.
struct Socket {
    stream: Connection,
    /// `None` after the move.
    moves_with: Option<Arc<Place>>,
    _open: oneshot::Sender<Infallible>,
}

impl Socket {
    fn stream(&mut self) -> io::Result<Pin<&mut Connection>> {
        if self.moves_with.take_if(|place| place.serving.get().is_some()).is_some() {
            self.stream.detach()?;
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
    }
}
