//! A connection of HTTP/1, which can move to another thread in the middle of a request.
//!
//! A connection begins on the thread `http`, where health probes do not wait behind other load.
//! With its first request for the JSON gateway, it moves to one of the serving threads and stays
//! there. Only the serving threads receive watch events, and their number grows with the number of
//! processors.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use http::{HeaderValue, Request, Response, header};
use hyper::body::{Body, Incoming};
use hyper::rt::{Sleep, Timer};
use hyper::server::conn::http1::{Builder, UpgradeableConnection};
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use super::backpressure::Backpressure;
use super::linger::Linger;
use super::receive_buffer::ReceiveBuffer;
use super::traffic::BLOCKED_BYTES;
use super::unsent::BoundedWrites;
use crate::api::Worker;
use crate::api::auth::Remote;
use crate::api::grpc::request_body::BodySource;
use crate::api::http::gateway::is_gateway_path;
use crate::api::limits::{Held, RECEIVE_BUFFER_BYTES, Share};
use crate::api::router;
use crate::tls::Connection;

/// The longest head of a request, and the most that a connection buffers in each direction.
const BUFFER_BYTES: usize = 64 << 10;
/// The longest read. The library doubles its read buffer whenever a read fills it, and keeps the
/// buffer while the connection is idle. So reads stay one byte below the buffer's size.
const READ_BYTES: u64 = (8 << 10) - 1;
/// The longest read once the connection's receive buffer has grown for long requests.
const LONG_READ_BYTES: u64 = (32 << 10) - 1;
/// How long a gateway connection may be idle, in addition to the HTTP library's 30 s. It is long so
/// that the client closes first: a client cannot safely retry a write that it sent just as the
/// server closed the connection.
const IDLE_BETWEEN_CALLS: Duration = Duration::from_secs(600);

pub(super) struct Http1 {
    connection: Pin<Box<UpgradeableConnection<TokioIo<Socket>, RequestHandler>>>,
    shared: Arc<Shared>,
    /// Ends when the socket is dropped. A websocket keeps it after the end of `connection`.
    closed: oneshot::Receiver<Infallible>,
}

/// The state that the socket, the request handlers and the connection's task share.
struct Shared {
    remote: Arc<Remote>,
    /// The worker of the thread `http`.
    http_worker: Arc<Worker>,
    /// An empty share of the memory budget for buffers, from which responses are charged.
    buffers: Arc<Share>,
    /// The worker of the serving thread, once the connection is there.
    serving_worker: OnceLock<Arc<Worker>>,
    /// A request for the gateway waits until the connection has moved to a serving thread.
    wants_to_move: AtomicBool,
    /// The newest request is answered even if the client has closed its sending half, as `nc -N`
    /// does. This is false for the gateway, where that close cancels the call.
    answers_after_half_close: AtomicBool,
    /// The handler of the newest request has not returned.
    is_handling: AtomicBool,
    /// The newest request may have been answered before the end of its body.
    has_unread_body: AtomicBool,
    /// The next response is the last, because others need the memory of the receive buffer.
    has_to_close: AtomicBool,
}

impl Http1 {
    pub(super) fn new(stream: Connection, http_worker: Arc<Worker>, remote: Arc<Remote>) -> Self {
        let memory = http_worker.context.admission.memory.common_share(Held::Sockets);
        let receive_buffer =
            stream.tcp_socket().and_then(|socket| ReceiveBuffer::limit(&socket, memory).ok());
        let stream = BoundedWrites::new(stream, &http_worker.context, &remote);
        let buffers = http_worker
            .context
            .admission
            .memory
            .share(Held::Buffers, &remote.connection.client.memory);
        let shared = Arc::new(Shared {
            buffers: Arc::new(buffers),
            remote,
            http_worker,
            serving_worker: OnceLock::new(),
            wants_to_move: AtomicBool::new(false),
            answers_after_half_close: AtomicBool::new(false),
            is_handling: AtomicBool::new(false),
            has_unread_body: AtomicBool::new(false),
            has_to_close: AtomicBool::new(false),
        });
        let (open, closed) = oneshot::channel();
        let socket = Socket {
            stream,
            receive_buffer,
            shared: Arc::clone(&shared),
            has_moved: false,
            unanswered_bytes: 0,
            is_writing: false,
            hides_half_close: false,
            linger: None,
            _open: open,
        };
        let connection = Builder::new()
            .timer(HeadTimer(Arc::clone(&shared)))
            .keep_alive(!shared.remote.is_beyond_limit)
            .max_buf_size(BUFFER_BYTES)
            .serve_connection(TokioIo::new(socket), RequestHandler(Arc::clone(&shared)));
        Self { connection: Box::pin(connection.with_upgrades()), shared, closed }
    }

    pub(super) fn remote(&self) -> Arc<Remote> {
        Arc::clone(&self.shared.remote)
    }

    /// Must be called on the thread of `worker`, before the connection is served there.
    pub(super) fn arrive(&self, worker: &Arc<Worker>) {
        self.shared.serving_worker.get_or_init(|| Arc::clone(worker));
    }

    /// Serves requests. Returns the connection if it has to move to a serving thread, or `None`
    /// when the socket is closed. Once `goes_away` completes, the current request is the last.
    pub(super) async fn serve(mut self, goes_away: impl Future<Output = ()>) -> Option<Self> {
        let mut goes_away = std::pin::pin!(Some(goes_away));
        let has_to_move = poll_fn(|cx| {
            // The future is cleared when it completes, so that it is not polled again.
            if goes_away.as_mut().as_pin_mut().is_some_and(|it| it.poll(cx).is_ready()) {
                goes_away.set(None);
                self.connection.as_mut().graceful_shutdown();
            }
            match self.connection.as_mut().poll(cx) {
                Poll::Ready(_ended) => Poll::Ready(false),
                Poll::Pending => {
                    let wants_to_move = self.shared.wants_to_move.swap(false, Ordering::Relaxed);
                    if wants_to_move { Poll::Ready(true) } else { Poll::Pending }
                }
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
struct HeadTimer(Arc<Shared>);

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(Instant::now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let extra_idle_time =
            if self.0.serving_worker.get().is_some() { IDLE_BETWEEN_CALLS } else { Duration::ZERO };
        TokioTimer::new().sleep_until(deadline + extra_idle_time)
    }
}

struct RequestHandler(Arc<Shared>);

impl Service<Request<Incoming>> for RequestHandler {
    type Response = Response<Backpressure>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let shared = Arc::clone(&self.0);
        let is_for_gateway = is_gateway_path(request.uri().path());
        shared.answers_after_half_close.store(!is_for_gateway, Ordering::Relaxed);
        shared.is_handling.store(true, Ordering::Relaxed);
        Box::pin(async move {
            // A request for the gateway waits here until the connection has moved. No waker is
            // needed, because the task on the next thread polls the connection when it starts.
            let worker = poll_fn(|_| match shared.serving_worker.get() {
                Some(worker) => Poll::Ready(Arc::clone(worker)),
                None if is_for_gateway => {
                    shared.wants_to_move.store(true, Ordering::Relaxed);
                    Poll::Pending
                }
                None => Poll::Ready(Arc::clone(&shared.http_worker)),
            });
            let worker = worker.await;
            let remote = Arc::clone(&shared.remote);
            let has_body = !request.body().is_end_stream();
            let mut response =
                router::serve(worker, remote, request.map(BodySource::Http1)).await?;
            if shared.has_to_close.load(Ordering::Relaxed) {
                // The upgrade to a websocket keeps its own value.
                let connection = response.headers_mut().entry(header::CONNECTION);
                connection.or_insert(HeaderValue::from_static("close"));
            }
            // Only a successful call of the gateway is known to have read its whole body.
            let is_body_read = is_for_gateway && response.status().is_success();
            let has_unread_body = has_body && !is_body_read;
            shared.has_unread_body.store(has_unread_body, Ordering::Relaxed);
            if has_unread_body {
                // Yielding lets the library notice the dropped body, so that it announces in the
                // response that it will close the connection.
                tokio::task::yield_now().await;
            }
            shared.is_handling.store(false, Ordering::Relaxed);
            Ok(response.map(|body| Backpressure::new(body, Arc::clone(&shared.buffers))))
        })
    }
}

/// The stream that the HTTP library uses. It accounts for the buffers' memory, hides a half-close
/// until the response is sent, and closes with a lingering close.
struct Socket {
    stream: BoundedWrites,
    receive_buffer: Option<ReceiveBuffer>,
    shared: Arc<Shared>,
    has_moved: bool,
    /// Bytes that were read since the last write. The HTTP library may have them in its buffer.
    unanswered_bytes: usize,
    /// Bytes of a response have not been flushed.
    is_writing: bool,
    /// The client has closed its sending half, and the HTTP library has not been told.
    hides_half_close: bool,
    linger: Option<Linger>,
    /// Dropping this completes `Http1::closed`.
    _open: oneshot::Sender<Infallible>,
}

impl Socket {
    /// Returns the stream. On the first use after a move, the stream is detached from the old
    /// thread's runtime, so that it registers with the current one.
    fn stream(&mut self) -> io::Result<Pin<&mut BoundedWrites>> {
        if !self.has_moved && self.shared.serving_worker.get().is_some() {
            self.has_moved = true;
            self.stream.stream.detach()?;
        }
        Ok(Pin::new(&mut self.stream))
    }

    fn owes_response(&self) -> bool {
        self.shared.answers_after_half_close.load(Ordering::Relaxed)
            && (self.is_writing || self.shared.is_handling.load(Ordering::Relaxed))
    }

    fn receive_buffer(&mut self) -> Option<(&mut ReceiveBuffer, SockRef<'_>)> {
        self.receive_buffer.as_mut().zip(self.stream.stream.tcp_socket())
    }

    /// Reads up to `limit` bytes.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
        limit: u64,
    ) -> Poll<io::Result<()>> {
        // The buffer does not grow for input that is discarded, or for a client that is confined to
        // the small memory budget of unauthenticated callers.
        let allows_growth = self.linger.is_none() && !self.shared.remote.memory.is_limited();
        // Discarded input counts as a long request, so that the buffer's size is controlled.
        let request_bytes = if self.linger.is_some() { usize::MAX } else { self.unanswered_bytes };
        if let Some((buffer, socket)) = self.receive_buffer() {
            buffer.before_read(&socket, request_bytes, allows_growth)?;
        }
        let polled = Pin::new(&mut self.stream()?.take(limit)).poll_read(cx, bytes);
        if let Some((buffer, socket)) = self.receive_buffer() {
            buffer.after_read(&socket)?;
            if buffer.should_close_connection() {
                self.shared.has_to_close.store(true, Ordering::Relaxed);
            }
        }
        polled
    }

    /// Begins a lingering close, which discards input so that the client can finish sending and
    /// then read its response. Returns `None` if no more input is expected.
    fn begin_linger(&self) -> Option<Linger> {
        let Shared { http_worker, remote, has_unread_body, has_to_close, .. } = &*self.shared;
        let has_unread_body = has_unread_body.load(Ordering::Relaxed);
        let mut memory = http_worker.context.admission.memory.common_share(Held::Calls);
        // The receive buffer is charged only while memory is ample. The socket of a slow client is
        // nearly empty, so its charge must not keep new clients out.
        if has_unread_body && !remote.memory.is_limited() && memory.is_ample() {
            memory.grow(RECEIVE_BUFFER_BYTES);
        }
        let may_send_more = has_unread_body || has_to_close.load(Ordering::Relaxed);
        may_send_more.then(|| Linger::begin(memory))
    }

    /// Discards input until the client closes, or the lingering close ends. Returns at once if no
    /// lingering close has begun.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [MaybeUninit::uninit(); RECEIVE_BUFFER_BYTES];
        while self.linger.is_some() {
            let mut discarded = ReadBuf::uninit(&mut bytes);
            let polled = self.poll_receive(cx, &mut discarded, u64::MAX)?;
            // The read has borrowed all of `self`, so `linger` is borrowed only now.
            let Some(linger) = &mut self.linger else { break };
            if polled.is_pending() {
                return linger.poll_timeout(cx).map(Ok);
            }
            let has_client_closed = discarded.filled().is_empty();
            if has_client_closed {
                break;
            }
            let may_continue = linger.extend();
            if !may_continue {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Records an attempt to write, and returns its outcome unchanged.
    fn note_write<T>(&mut self, outcome: Poll<T>) -> Poll<T> {
        self.unanswered_bytes = 0;
        self.is_writing = true;
        if outcome.is_pending() {
            // The buffers of both directions may be full, besides those below the library.
            self.shared.remote.memory.note_buffers(2 * BUFFER_BYTES + BLOCKED_BYTES);
        }
        outcome
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let has_grown = self.receive_buffer.as_ref().is_some_and(ReceiveBuffer::has_grown);
        let limit = if has_grown { LONG_READ_BYTES } else { READ_BYTES };
        ready!(self.poll_receive(cx, buffer, limit))?;
        let len = buffer.filled().len() - before;
        if len == 0 && self.owes_response() {
            // The library would drop the response if it saw the end of the input now. `poll_flush`
            // wakes the task after the response is sent.
            self.hides_half_close = true;
            return Poll::Pending;
        }
        self.unanswered_bytes = self.unanswered_bytes.saturating_add(len);
        // The bytes count twice, because the read buffer grows by doubling.
        self.shared.remote.memory.note_buffers(2 * self.unanswered_bytes.min(BUFFER_BYTES));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = self.stream()?.poll_write(cx, bytes);
        self.note_write(outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = self.stream()?.poll_write_vectored(cx, buffers);
        self.note_write(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.stream()?.poll_flush(cx))?;
        self.is_writing = false;
        if self.hides_half_close && !self.owes_response() {
            // The library may now see the end of the input.
            self.hides_half_close = false;
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            ready!(self.stream()?.poll_shutdown(cx))?;
            self.linger = self.begin_linger();
        }
        self.poll_linger(cx)
    }
}
