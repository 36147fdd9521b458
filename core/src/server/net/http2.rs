//! A connection of HTTP/2: accepts its streams, sends their responses, and pings its client.
//!
//! This uses h2 directly, because hyper releases a stream's flow-control window for each frame that
//! is read. `api/grpc/read_ahead.rs` has to read frames without releasing the window.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, SendStream};
use http::{Method, Request, Response, header};
use http_body::Body;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

use super::authority::reader::AnyAuthority;
use super::backpressure::Backpressure;
use super::coalescing::Coalescing;
use super::traffic::{Metered, Traffic};
use super::unsent::write_bytes_max;
use crate::api::grpc::window::{CONNECTION_WINDOW, Http2Body, Windows};
use crate::api::limits::{Budget, Held, STALL_TIMEOUT, Share, StallTimer};
use crate::api::router::CountedBody;

/// Streams that a client may reset before they are accepted. A client that cancels all its watches
/// at once stays below this limit.
pub(crate) const PENDING_RESETS_MAX: usize = 20_000;
/// Most bytes of a request's metadata. Tokens and tracing baggage can exceed HTTP/2's usual 16 KiB.
const HEADER_BYTES_MAX: u32 = 256 << 10;
/// A client is pinged every 60 s, and may then be silent for 60 s. TCP keepalive is not enough:
/// the client's kernel answers it even when the client's process hangs.
const PING_AFTER: Duration = Duration::from_secs(60);
const PONG_WITHIN: Duration = Duration::from_secs(60);
/// If a graceful shutdown takes longer than this, the connection is assumed to have sent responses.
const IDLE_SHUTDOWN: Duration = Duration::from_millis(10);
/// How long a connection stays open after a shutdown in which it sent responses.
const LINGER: Duration = Duration::from_secs(1);
/// How long a stream may be unable to send while the client reads other streams of the connection.
const BUSY_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How the memory of a connection is charged.
pub(super) struct Accounting {
    pub budget: Arc<Budget>,
    /// An empty share of the memory budget for buffers, from which the charges are created.
    pub buffers: Arc<Share>,
    /// Is called with the number of bytes that h2 may be holding for the connection.
    pub note_buffers: Box<dyn Fn(usize) + Send + Sync>,
    /// Is called with the time for which a stream has stalled. Returns whether to reset the stream,
    /// and if so, records the reset.
    pub resets_stalled: Box<dyn Fn(Duration) -> bool + Send + Sync>,
    /// When a stream of the connection last got the capacity for which it had waited.
    pub last_unblocked: Mutex<Option<Instant>>,
}

impl Accounting {
    /// Decides whether to reset a stream that has been unable to send for the time `stalled`.
    ///
    /// h2 does not report whether a stream waits for its own window or for its turn on the
    /// connection. If another stream was unblocked recently, the latter is likely, and the longer
    /// timeout applies.
    fn decide_reset(&self, stalled: Duration) -> bool {
        let is_busy = self.last_unblocked.lock().is_some_and(|at| at.elapsed() < STALL_TIMEOUT);
        let timeout = if is_busy { BUSY_STALL_TIMEOUT } else { STALL_TIMEOUT };
        stalled >= timeout && (self.resets_stalled)(stalled)
    }
}

/// Serves a connection until it ends. Once `goes_away` completes, the connection finishes its
/// current calls and accepts no others.
pub(super) async fn serve<F>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    streams_max: u32,
    route: impl Fn(Request<Http2Body>) -> F,
    accounting: Arc<Accounting>,
    goes_away: impl Future<Output = ()>,
) -> Result<(), h2::Error>
where
    F: Future<Output = Result<Response<CountedBody>, Infallible>> + Send + 'static,
{
    let traffic = Arc::<Traffic>::default();
    let stream = Metered::new(stream, Arc::clone(&traffic), Arc::clone(&accounting.buffers));
    let mut buffer_charge = accounting.buffers.another();
    let windows = Windows::new(accounting.budget.common_share(Held::Incoming));
    let mut announced_window = windows.size();
    let stream = Coalescing::new(AnyAuthority::new(stream, HEADER_BYTES_MAX));
    let output = stream.clone();
    let handshake =
        Box::pin(h2_builder(streams_max, announced_window).handshake::<_, Bytes>(stream));
    // A client may be silent in the handshake for as long as on an established connection.
    let Ok(connection) = timeout(PING_AFTER + PONG_WITHIN, handshake).await else { return Ok(()) };
    let mut connection = connection?;
    let client_gone = until_client_is_gone(connection.ping_pong(), &traffic);
    let mut goes_away = pin!(Some(goes_away));
    let mut shutdown_began = None;
    let serving_streams = poll_fn(|cx| {
        // The future is cleared when it completes, so that it is not polled again.
        if goes_away.as_mut().as_pin_mut().is_some_and(|it| it.poll(cx).is_ready()) {
            goes_away.set(None);
            shutdown_began = Some(Instant::now());
            connection.graceful_shutdown();
        }
        output.set_limit(write_bytes_max(&buffer_charge));
        while let Poll::Ready(accepted) = connection.poll_accept(cx) {
            let Some(accepted) = accepted else { return Poll::Ready(Ok(())) };
            let (request, reply) = match accepted {
                Ok(stream) => stream,
                Err(error) => return Poll::Ready(Err(error)),
            };
            let wants_body = request.method() != Method::HEAD;
            let response = route(request.map(|body| Http2Body::new(body, &windows)));
            // Long data that is not charged yet makes every call that was read with it start at
            // once, even a short one, so that the calls start in order.
            let is_uncharged =
                traffic.has_long_data.load(Ordering::Relaxed) && !windows.are_charged();
            start_call(respond(response, reply, wants_body, Arc::clone(&accounting)), is_uncharged);
        }
        let has_settings_ack = traffic.take_settings_ack();
        if has_settings_ack {
            windows.send_due_updates();
        }
        // Setting the size fails until the client acknowledges the previous one. The
        // acknowledgement wakes this task, which then tries again.
        let wanted_window = windows.poll_size(cx);
        if wanted_window != announced_window {
            let announced = connection.set_initial_window_size(wanted_window);
            if announced.is_ok() {
                announced_window = wanted_window;
                cx.waker().wake_by_ref();
            }
        }
        if let Poll::Ready(Err(error)) = output.poll_send(cx) {
            tracing::debug!(%error, "a write to a client has failed");
            return Poll::Ready(Ok(()));
        }
        // This follows the requests, which may authenticate a user and so change the budget.
        (accounting.note_buffers)(traffic.take_peak_estimate());
        traffic.end_burst_and_charge(cx, &mut buffer_charge);
        Poll::Pending
    });
    let ended = tokio::select! {
        biased;
        () = client_gone => return Ok(()),
        ended = serving_streams => ended,
    };
    // While the client reads its last responses it may still send. If the connection were closed
    // now, it would be reset, and the client would lose what it has not read.
    if shutdown_began.is_some_and(|since| since.elapsed() > IDLE_SHUTDOWN) {
        sleep(LINGER).await;
    }
    ended
}

/// Spawns a call. If its bytes are not charged to the memory budget yet, the call is first polled
/// here, so that it charges or drops them at once. A new task might run only after thousands of
/// other connections had read as many uncharged bytes.
fn start_call(call: impl Future<Output = Option<()>> + Send + 'static, is_uncharged: bool) {
    if !is_uncharged {
        tokio::spawn(call);
        return;
    }
    let mut call = Box::pin(call);
    let has_finished = call.as_mut().now_or_never().is_some();
    if !has_finished {
        tokio::spawn(call);
    }
}

fn h2_builder(streams_max: u32, announced_window: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(streams_max)
        .initial_window_size(announced_window)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX);
    builder
}

/// Whether the library has closed the connection because of what the client sent.
pub(super) fn is_misuse(error: &h2::Error) -> bool {
    error.is_library() && error.reason() == Some(Reason::ENHANCE_YOUR_CALM)
}

/// Returns when the client has neither answered a ping nor sent anything else.
async fn until_client_is_gone(pings: Option<PingPong>, traffic: &Traffic) {
    let Some(mut pings) = pings else { return pending().await };
    loop {
        sleep(PING_AFTER).await;
        let mut pong = pin!(pings.ping(Ping::opaque()));
        loop {
            let reads_before = traffic.reads.load(Ordering::Relaxed);
            match timeout(PONG_WITHIN, &mut pong).await {
                Ok(_answered_or_closed) => break,
                Err(_late) if traffic.reads.load(Ordering::Relaxed) == reads_before => return,
                // The client is still sending, so its pong may be queued behind other frames.
                Err(_late) => {}
            }
        }
    }
}

/// Sends the response of one stream. If the client resets the stream, this returns early, which
/// cancels the call. The result exists only so that `?` can be used.
async fn respond(
    response: impl Future<Output = Result<Response<CountedBody>, Infallible>>,
    mut reply: SendResponse<Bytes>,
    wants_body: bool,
    accounting: Arc<Accounting>,
) -> Option<()> {
    // In a block, so that a stream does not keep the memory of its handler's future.
    let (stream, body) = {
        let mut response = pin!(response);
        let head = poll_fn(|cx| match response.as_mut().poll(cx) {
            Poll::Ready(Ok(response)) => Poll::Ready(send_head(&mut reply, response, wants_body)),
            Poll::Pending => reply.poll_reset(cx).map(|_reset| None),
        });
        head.await?
    };
    send_body(stream, Backpressure::new(body, Arc::clone(&accounting.buffers)), &accounting).await
}

/// Sends the headers. Returns the stream and the body, or `None` if there is nothing more to send.
fn send_head(
    reply: &mut SendResponse<Bytes>,
    response: Response<CountedBody>,
    wants_body: bool,
) -> Option<(SendStream<Bytes>, CountedBody)> {
    let (mut head, body) = response.into_parts();
    if let Some(len) = body.size_hint().exact().filter(|len| *len > 0) {
        head.headers.insert(header::CONTENT_LENGTH, len.into());
    }
    let is_last = !wants_body || body.is_end_stream();
    let stream = reply.send_response(Response::from_parts(head, ()), is_last).ok()?;
    (!is_last).then_some((stream, body))
}

async fn send_body(
    mut stream: SendStream<Bytes>,
    mut body: Backpressure,
    accounting: &Accounting,
) -> Option<()> {
    loop {
        let next = poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
            Poll::Ready(next) => Poll::Ready(Some(next)),
            Poll::Pending => stream.poll_reset(cx).map(|_reset| None),
        });
        let mut data = match next.await? {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => data,
                Err(trailers) => {
                    stream.reserve_capacity(0);
                    return stream.send_trailers(trailers.into_trailers().ok()?).ok();
                }
            },
            Some(Err(_broken_off)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return None;
            }
            None => return stream.send_data(Bytes::new(), true).ok(),
        };
        // h2 receives only as much data as the client's window admits. It would buffer any excess
        // without a time limit.
        while !data.is_empty() {
            let capacity = wait_for_capacity(&mut stream, data.len(), accounting).await?;
            // The last piece is sent below, where it can also end the stream.
            if capacity >= data.len() {
                break;
            }
            stream.send_data(data.split_to(capacity), false).ok()?;
        }
        let is_last = body.is_end_stream();
        // A client that uses h2 closes its connection at the 101st empty frame that ends no stream.
        if data.is_empty() && !is_last {
            continue;
        }
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
    }
}

/// Waits until the stream can send some of `len` bytes. Returns `None` if it was reset.
fn wait_for_capacity(
    stream: &mut SendStream<Bytes>,
    len: usize,
    accounting: &Accounting,
) -> impl Future<Output = Option<usize>> {
    stream.reserve_capacity(len);
    let mut stall: Option<StallTimer> = None;
    poll_fn(move |cx| {
        loop {
            if let capacity @ 1.. = stream.capacity() {
                if stall.is_some() {
                    *accounting.last_unblocked.lock() = Some(Instant::now());
                }
                return Poll::Ready(Some(capacity));
            }
            match stream.poll_capacity(cx) {
                Poll::Ready(Some(Ok(_changed))) => {}
                Poll::Ready(_reset) => return Poll::Ready(None),
                Poll::Pending => {
                    let stall = stall.get_or_insert_default();
                    // The timer is ready only once `decide_reset` has returned `true`.
                    ready!(stall.poll(cx, |stalled| accounting.decide_reset(stalled)));
                    // After INTERNAL_ERROR, etcd's client resumes a watch, and does not repeat a
                    // write.
                    stream.send_reset(Reason::INTERNAL_ERROR);
                    return Poll::Ready(None);
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Others always need the memory of a stalled stream.
    fn accounting() -> Arc<Accounting> {
        let budget = Budget::new(1 << 30);
        Arc::new(Accounting {
            buffers: Arc::new(budget.common_share(Held::Buffers)),
            budget,
            note_buffers: Box::new(drop),
            resets_stalled: Box::new(|_| true),
            last_unblocked: None.into(),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_may_wait_longer_while_other_streams_get_their_turns() {
        let accounting = accounting();
        let timeout =
            || (1..).find(|seconds| accounting.decide_reset(Duration::from_secs(*seconds)));
        assert_eq!(timeout(), Some(5));
        *accounting.last_unblocked.lock() = Some(Instant::now());
        assert_eq!(timeout(), Some(60));
        sleep(STALL_TIMEOUT).await;
        assert_eq!(timeout(), Some(5));
    }

    /// The time after which a connection without requests is closed.
    async fn lasts<C>(client: impl FnOnce(DuplexStream) -> C) -> Duration
    where
        C: Future<Output = ()> + Send + 'static,
    {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        tokio::spawn(client(theirs));
        let since = Instant::now();
        drop(timeout(HOUR, serve(ours, 8, |_request| pending(), accounting(), pending())).await);
        since.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_lasts_while_its_client_answers_pings() {
        let answering = async |stream| {
            let (_sender, connection) = h2::client::handshake(stream).await.unwrap();
            connection.await.unwrap();
        };
        assert!(lasts(answering).await >= HOUR);
        let silent = async |stream| {
            let _connection = h2::client::handshake(stream).await.unwrap();
            pending::<()>().await;
        };
        let lasted = lasts(silent).await;
        assert!(lasted <= PING_AFTER + PONG_WITHIN + Duration::from_secs(1), "{lasted:?}");
    }
}
