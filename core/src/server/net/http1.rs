//! A connection of HTTP/1, which can move to another thread in the middle of a request.
//!
//! It begins on the thread `http`, where probes do not wait behind load. With its first request for
//! the JSON gateway it moves to a serving thread, and stays there: only those get watch events, and
//! their number grows with the processors.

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
/// The library doubles its read buffer whenever a read fills it, and keeps it while it is idle.
const READ_BYTES: u64 = (8 << 10) - 1;
/// The same for a connection that has got memory for long requests.
const LONG_READ_BYTES: u64 = (32 << 10) - 1;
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
    /// An empty share of the kind `Buffers`.
    buffers: Arc<Share>,
    /// The worker of the serving thread, once the connection is there.
    serving: OnceLock<Arc<Worker>>,
    wants_to_move: AtomicBool,
    /// The newest request is not for the gateway. It is answered even if the client has closed its
    /// sending half, as `nc -N` does. For a call of the gateway that close is a cancellation.
    outlives_close: AtomicBool,
    /// The handler of the newest request has not returned.
    is_handling: AtomicBool,
    /// The newest request may have been answered before the end of its body.
    has_unread_body: AtomicBool,
    /// The next response is the last, because others need the memory of the receive buffer.
    has_to_close: AtomicBool,
}

impl Http1 {
    pub(super) fn new(stream: Connection, first: Arc<Worker>, remote: Arc<Remote>) -> Self {
        let memory = first.context.admission.memory.common_share(Held::Sockets);
        let receive_buffer =
            stream.tcp_socket().and_then(|socket| ReceiveBuffer::limit(&socket, memory).ok());
        let stream = BoundedWrites::new(stream, &first.context, &remote);
        let buffers =
            first.context.admission.memory.share(Held::Buffers, &remote.connection.client.memory);
        let place = Arc::new(Place {
            buffers: Arc::new(buffers),
            remote,
            first,
            serving: OnceLock::new(),
            wants_to_move: AtomicBool::new(false),
            outlives_close: AtomicBool::new(false),
            is_handling: AtomicBool::new(false),
            has_unread_body: AtomicBool::new(false),
            has_to_close: AtomicBool::new(false),
        });
        let (open, closed) = oneshot::channel();
        let socket = Socket {
            stream,
            receive_buffer,
            place: Arc::clone(&place),
            has_moved: false,
            unanswered: 0,
            is_writing: false,
            hides_close: false,
            linger: None,
            _open: open,
        };
        let connection = Builder::new()
            .timer(HeadTimer(Arc::clone(&place)))
            .keep_alive(!place.remote.is_beyond_limit)
            .max_buf_size(BUFFER_BYTES)
            .serve_connection(TokioIo::new(socket), Requests(Arc::clone(&place)));
        Self { connection: Box::pin(connection.with_upgrades()), place, closed }
    }

    pub(super) fn remote(&self) -> Arc<Remote> {
        Arc::clone(&self.place.remote)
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
        let more = if self.0.serving.get().is_some() { IDLE_BETWEEN_CALLS } else { Duration::ZERO };
        TokioTimer::new().sleep_until(deadline + more)
    }
}

struct Requests(Arc<Place>);

impl Service<Request<Incoming>> for Requests {
    type Response = Response<Backpressure>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let place = Arc::clone(&self.0);
        let is_json = is_gateway_path(request.uri().path());
        place.outlives_close.store(!is_json, Ordering::Relaxed);
        place.is_handling.store(true, Ordering::Relaxed);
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
            let worker = worker.await;
            let remote = Arc::clone(&place.remote);
            let has_body = !request.body().is_end_stream();
            let mut response =
                router::serve(worker, remote, request.map(BodySource::Http1)).await?;
            if place.has_to_close.load(Ordering::Relaxed) {
                // The upgrade to a websocket keeps its own value.
                let connection = response.headers_mut().entry(header::CONNECTION);
                connection.or_insert(HeaderValue::from_static("close"));
            }
            let is_read = is_json && response.status().is_success();
            let has_unread_body = has_body && !is_read;
            place.has_unread_body.store(has_unread_body, Ordering::Relaxed);
            if has_unread_body {
                // The library then notices a dropped body, and announces its close in the response.
                tokio::task::yield_now().await;
            }
            place.is_handling.store(false, Ordering::Relaxed);
            Ok(response.map(|body| Backpressure::new(body, Arc::clone(&place.buffers))))
        })
    }
}

/// Joins the runtime of the serving thread when it is first used there.
struct Socket {
    stream: BoundedWrites,
    receive_buffer: Option<ReceiveBuffer>,
    place: Arc<Place>,
    has_moved: bool,
    /// Bytes that were read since the last write. The HTTP library may have them in its buffer.
    unanswered: usize,
    /// Bytes of a response have not been flushed.
    is_writing: bool,
    /// The client has closed its sending half, and the HTTP library has not been told.
    hides_close: bool,
    linger: Option<Linger>,
    _open: oneshot::Sender<Infallible>,
}

impl Socket {
    fn stream(&mut self) -> io::Result<Pin<&mut BoundedWrites>> {
        if !self.has_moved && self.place.serving.get().is_some() {
            self.has_moved = true;
            self.stream.stream.detach()?;
        }
        Ok(Pin::new(&mut self.stream))
    }

    fn owes_response(&self) -> bool {
        self.place.outlives_close.load(Ordering::Relaxed)
            && (self.is_writing || self.place.is_handling.load(Ordering::Relaxed))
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
        let is_wanted = self.linger.is_none() && !self.place.remote.memory.is_limited();
        let request_bytes = if self.linger.is_some() { usize::MAX } else { self.unanswered };
        if let Some((buffer, socket)) = self.receive_buffer() {
            buffer.before_read(&socket, request_bytes, is_wanted)?;
        }
        let polled = Pin::new(&mut self.stream()?.take(limit)).poll_read(cx, bytes);
        if let Some((buffer, socket)) = self.receive_buffer() {
            buffer.after_read(&socket)?;
            if buffer.is_needed() {
                self.place.has_to_close.store(true, Ordering::Relaxed);
            }
        }
        polled
    }

    /// `None`: the client sends no more.
    fn begin_linger(&self) -> Option<Linger> {
        let Place { first, remote, has_unread_body, has_to_close, .. } = &*self.place;
        let has_unread_body = has_unread_body.load(Ordering::Relaxed);
        let mut memory = first.context.admission.memory.common_share(Held::Calls);
        // The socket of a slow client is nearly empty, so its charge must not keep new clients out.
        if has_unread_body && !remote.memory.is_limited() && memory.is_ample() {
            memory.grow(RECEIVE_BUFFER_BYTES);
        }
        let may_send_more = has_unread_body || has_to_close.load(Ordering::Relaxed);
        may_send_more.then(|| Linger::begin(memory))
    }

    fn wrote<T>(&mut self, outcome: Poll<T>) -> Poll<T> {
        self.unanswered = 0;
        self.is_writing = true;
        if outcome.is_pending() {
            self.place.remote.memory.note_buffers(2 * BUFFER_BYTES + BLOCKED_BYTES);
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
            // `poll_flush` wakes the task.
            self.hides_close = true;
            return Poll::Pending;
        }
        self.unanswered = self.unanswered.saturating_add(len);
        self.place.remote.memory.note_buffers(2 * self.unanswered.min(BUFFER_BYTES));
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
        self.wrote(outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = self.stream()?.poll_write_vectored(cx, buffers);
        self.wrote(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.stream()?.poll_flush(cx))?;
        self.is_writing = false;
        if !self.owes_response() && std::mem::take(&mut self.hides_close) {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            ready!(self.stream()?.poll_shutdown(cx))?;
            self.linger = self.begin_linger();
        }
        let mut bytes = [MaybeUninit::uninit(); RECEIVE_BUFFER_BYTES];
        while self.linger.is_some() {
            let mut discarded = ReadBuf::uninit(&mut bytes);
            let polled = self.poll_receive(cx, &mut discarded, u64::MAX)?;
            let Some(linger) = &mut self.linger else { break };
            if polled.is_pending() {
                return linger.poll_timeout(cx).map(Ok);
            }
            if discarded.filled().is_empty() || !linger.extend() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
