//! A connection of HTTP/1, which can move to another thread in the middle of a request.
//!
//! A connection begins on the thread `http`, where health probes do not wait behind other load.
//! With its first request for the JSON gateway, it moves to one of the serving threads and stays
//! there. Only the serving threads receive watch events, and their number grows with the number of
//! processors.
//!
//! A move takes three steps. The request handler sets `wants_to_move` and waits. [`Http1::serve`]
//! sees the flag and returns the connection. The serving thread calls [`Http1::assign_worker`] and
//! serves the connection again, so that the handler continues there.
//!
//! The library hyper implements the protocol. It reads and writes through `http1_socket.rs`, and
//! `http1_state.rs` contains the flags.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use http::{HeaderValue, Request, Response, header};
use hyper::body::{Body, Incoming};
use hyper::rt::{Sleep, Timer};
use hyper::server::conn::http1::{Builder, UpgradeableConnection};
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::oneshot;

use super::backpressure::Backpressure;
use super::http1_socket::{HYPER_BUFFER_BYTES, Socket};
use super::http1_state::{RequestState, Shared};
use super::receive_buffer::ReceiveBuffer;
use super::unsent::BoundedWrites;
use crate::api::Worker;
use crate::api::auth::Remote;
use crate::api::grpc::request_body::BodySource;
use crate::api::http::gateway::is_gateway_path;
use crate::api::limits::MemoryKind;
use crate::api::router;
use crate::tls::Connection;

/// How long a gateway connection may be idle, in addition to hyper's 30 s. It is long so that the
/// client closes first: a client cannot safely retry a write that it sent just as the server closed
/// the connection.
const IDLE_BETWEEN_CALLS: Duration = Duration::from_secs(600);

pub(super) struct Http1 {
    connection: Pin<Box<UpgradeableConnection<TokioIo<Socket>, RequestHandler>>>,
    shared: Arc<Shared>,
    /// Completes when the socket is dropped. After an upgrade to a websocket, the socket outlives
    /// `connection`.
    closed: oneshot::Receiver<Infallible>,
}

impl Http1 {
    pub(super) fn new(stream: Connection, http_worker: Arc<Worker>, remote: Arc<Remote>) -> Self {
        let budget = &http_worker.context.admission.memory;
        let socket_memory = budget.common_share(MemoryKind::Http1ReceiveBuffers);
        let receive_buffer =
            stream.tcp_socket().and_then(|socket| ReceiveBuffer::new(&socket, socket_memory).ok());
        let stream = BoundedWrites::new(stream, &http_worker.context, &remote);
        let response_memory =
            budget.share(MemoryKind::OutputBuffers, &remote.connection.client.memory);
        let shared = Arc::new(Shared {
            response_memory: Arc::new(response_memory),
            remote,
            http_worker,
            serving_worker: OnceLock::new(),
            wants_to_move: AtomicBool::new(false),
            request: RequestState::default(),
            has_to_close: AtomicBool::new(false),
        });
        let (open, closed) = oneshot::channel();
        let socket = Socket::new(stream, receive_buffer, Arc::clone(&shared), open);
        let connection = Builder::new()
            .timer(HeadTimer(Arc::clone(&shared)))
            // A connection beyond the limit of connections serves only one request.
            .keep_alive(!shared.remote.is_beyond_limit)
            .max_buf_size(HYPER_BUFFER_BYTES)
            .serve_connection(TokioIo::new(socket), RequestHandler(Arc::clone(&shared)));
        Self { connection: Box::pin(connection.with_upgrades()), shared, closed }
    }

    pub(super) fn remote(&self) -> Arc<Remote> {
        Arc::clone(&self.shared.remote)
    }

    /// Completes the move: `worker` serves all further requests. Call this on the thread of
    /// `worker`, before the connection is served there.
    pub(super) fn assign_worker(&self, worker: &Arc<Worker>) {
        self.shared.serving_worker.get_or_init(|| Arc::clone(worker));
    }

    /// Serves requests. Returns the connection if it has to move to a serving thread, or `None`
    /// when the socket is closed. Once `shutdown` completes, the current request is the last.
    pub(super) async fn serve(mut self, shutdown: impl Future<Output = ()>) -> Option<Self> {
        let mut shutdown = std::pin::pin!(Some(shutdown));
        let has_to_move = poll_fn(|cx| {
            // The future is cleared when it completes, so that it is not polled again.
            if shutdown.as_mut().as_pin_mut().is_some_and(|it| it.poll(cx).is_ready()) {
                shutdown.set(None);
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

/// The timer with which hyper limits the wait for the head of the next request. It gives a gateway
/// connection more time.
struct HeadTimer(Arc<Shared>);

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(Instant::now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let extra_idle_time = if self.0.has_moved() { IDLE_BETWEEN_CALLS } else { Duration::ZERO };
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
        shared.request.answers_after_half_close.store(!is_for_gateway, Ordering::Relaxed);
        shared.request.is_handling.store(true, Ordering::Relaxed);
        Box::pin(async move {
            let worker = poll_fn(|_| shared.poll_worker(is_for_gateway)).await;
            let remote = Arc::clone(&shared.remote);
            let has_body = !request.body().is_end_stream();
            let mut response =
                router::serve(worker, remote, request.map(BodySource::Http1)).await?;
            if shared.has_to_close.load(Ordering::Relaxed) {
                // An upgrade to a websocket has set this header already, and keeps its value.
                let connection = response.headers_mut().entry(header::CONNECTION);
                connection.or_insert(HeaderValue::from_static("close"));
            }
            // Only a successful call of the gateway is known to have read its whole body.
            let is_body_read = is_for_gateway && response.status().is_success();
            let has_unread_body = has_body && !is_body_read;
            shared.request.has_unread_body.store(has_unread_body, Ordering::Relaxed);
            if has_unread_body {
                // Yielding lets hyper notice the dropped body, so that it announces in the
                // response that it will close the connection.
                tokio::task::yield_now().await;
            }
            shared.request.is_handling.store(false, Ordering::Relaxed);
            Ok(response.map(|body| Backpressure::new(body, Arc::clone(&shared.response_memory))))
        })
    }
}
