//! Serves a connection of HTTP/2: starts a call for each of its streams, and pings its client.
//! `http2_response.rs` sends the response of each call. The connection's memory is *charged* to the
//! memory budget of the process, which means that it is counted there.
//!
//! This uses the crate h2 directly, because hyper releases a stream's flow-control window for each
//! frame that is read. `api/grpc/read_ahead.rs` has to read frames without releasing the window.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use h2::server::{Builder, Connection};
use h2::{Ping, PingPong, Reason};
use http::{Method, Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

use super::authority::reader::AnyAuthority;
use super::coalescing::Coalescing;
use super::http2_accounting::Accounting;
use super::http2_response::respond;
use super::traffic::{Metered, Traffic};
use super::unsent::write_bytes_max;
use crate::api::grpc::window::{CONNECTION_WINDOW, Http2Body, Windows};
use crate::api::limits::{MemoryKind, Share};
use crate::api::router::CountedBody;

/// Streams that a client may reset before they are accepted. A client that cancels all its watches
/// at once stays below this limit.
pub(crate) const PENDING_RESETS_MAX: usize = 20_000;
/// h2 remembers this many streams that core has reset, for this long, and ignores their late
/// frames. They are not charged, and h2's default has no bound if `streams_max` has none.
const REMEMBERED_RESETS_MAX: usize = 50;
const RESETS_REMEMBERED_FOR: Duration = Duration::from_secs(1);
/// Most bytes of a request's metadata. Tokens and tracing baggage can exceed HTTP/2's usual 16 KiB.
const HEADER_BYTES_MAX: u32 = 256 << 10;
/// A client is pinged every 60 s, and may then be silent for 60 s. TCP keepalive is not enough:
/// the client's kernel answers it even when the client's process hangs.
const PING_AFTER: Duration = Duration::from_secs(60);
const PONG_WITHIN: Duration = Duration::from_secs(60);

/// Serves a connection until it ends. Once `goes_away` completes, the connection finishes its
/// current calls and accepts no others.
pub(super) async fn serve<F>(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    streams_max: u32,
    route: impl Fn(Request<Http2Body>) -> F,
    accounting: Arc<Accounting>,
    goes_away: impl Future<Output = ()>,
) -> Result<(), h2::Error>
where
    F: Future<Output = Result<Response<CountedBody>, Infallible>> + Send + 'static,
{
    let traffic = Arc::<Traffic>::default();

    // The connection has two charges: one for the memory that h2 holds, and one for the bytes that
    // the receive windows allow the client to send.
    let mut h2_memory_charge = accounting.buffers.empty_like();
    let windows = Windows::new(accounting.budget.common_share(MemoryKind::EarlyRequestBytes));
    let mut announced_window = windows.size();

    let stream = wrap_socket(socket, &traffic, &accounting);
    // The clone shares the stream's write buffer, which this task flushes when h2 has no more work.
    let write_buffer = stream.clone();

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
        write_buffer.set_limit(write_bytes_max(&h2_memory_charge));
        let accepting = poll_calls(cx, &mut connection, &route, &windows, &traffic, &accounting);
        if accepting.is_ready() {
            return accepting;
        }
        update_windows(cx, &mut connection, &windows, &traffic, &mut announced_window);
        if let Poll::Ready(Err(error)) = write_buffer.poll_send(cx) {
            tracing::debug!(%error, "a write to a client has failed");
            return Poll::Ready(Ok(()));
        }
        // This must follow `poll_calls`, because a call may authenticate a user, which changes the
        // budget that applies.
        account_for_h2_memory(cx, &traffic, &accounting, &mut h2_memory_charge);
        Poll::Pending
    });

    let ended = tokio::select! {
        biased;
        () = client_gone => return Ok(()),
        ended = serving_streams => ended,
    };
    if let Some(shutdown_began) = shutdown_began {
        linger_unless_idle(shutdown_began).await;
    }
    ended
}

/// Builds the stream that h2 uses. `Metered` counts the client's frames in `traffic`,
/// `AnyAuthority` removes an invalid `:authority`, and `Coalescing` buffers the writes.
fn wrap_socket<S: AsyncRead + AsyncWrite + Unpin>(
    socket: S,
    traffic: &Arc<Traffic>,
    accounting: &Accounting,
) -> Coalescing<AnyAuthority<Metered<S>>> {
    let metered = Metered::new(socket, Arc::clone(traffic), Arc::clone(&accounting.buffers));
    Coalescing::new(AnyAuthority::new(metered, HEADER_BYTES_MAX))
}

/// Accounts for the memory of h2, which `traffic` estimates from the client's frames. Call this at
/// the end of each *burst*, which is what the connection's task reads before it yields.
///
/// The *peak* is the most that h2 may have held at one time. It counts against the budget for
/// unauthenticated clients. `charge` is set to what h2 still holds while the task waits.
fn account_for_h2_memory(
    cx: &Context<'_>,
    traffic: &Traffic,
    accounting: &Accounting,
    charge: &mut Share,
) {
    let peak_bytes = traffic.take_peak_estimate();
    (accounting.note_buffers)(peak_bytes);
    traffic.end_burst_and_charge(cx, charge);
}

/// Keeps the connection open after a graceful shutdown, so that the client can read its last
/// responses. The client may still send meanwhile. If the connection were closed at once, it would
/// be reset, and the client would lose what it has not read.
///
/// The duration of the shutdown serves as the sign of such responses: an idle connection shuts down
/// almost at once, so one that took longer is assumed to have sent some.
async fn linger_unless_idle(shutdown_began: Instant) {
    const IDLE_SHUTDOWN_MAX: Duration = Duration::from_millis(10);
    const LINGER: Duration = Duration::from_secs(1);

    let was_idle = shutdown_began.elapsed() <= IDLE_SHUTDOWN_MAX;
    if !was_idle {
        sleep(LINGER).await;
    }
}

/// Lets h2 read and write, and starts a call for each new stream. It is ready when the connection
/// has ended.
fn poll_calls<F>(
    cx: &mut Context<'_>,
    connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    route: &impl Fn(Request<Http2Body>) -> F,
    windows: &Arc<Windows>,
    traffic: &Traffic,
    accounting: &Arc<Accounting>,
) -> Poll<Result<(), h2::Error>>
where
    F: Future<Output = Result<Response<CountedBody>, Infallible>> + Send + 'static,
{
    while let Some(accepted) = ready!(connection.poll_accept(cx)) {
        let (request, reply) = accepted?;
        let wants_body = request.method() != Method::HEAD;
        let response = route(request.map(|body| Http2Body::new(body, windows)));
        let must_start_at_once = has_uncharged_data(traffic, windows);
        let call = respond(response, reply, wants_body, Arc::clone(accounting));
        if must_start_at_once {
            // This also applies to short calls that were read together with that data, so that the
            // calls start in the order of their arrival.
            poll_once_then_spawn(call);
        } else {
            tokio::spawn(call);
        }
    }
    Poll::Ready(Ok(()))
}

/// Whether the current burst has read request data that the memory budget does not count yet.
///
/// Every call is charged a fixed amount, and a DATA frame is *long* if it exceeds that amount. Such
/// a frame is covered only if the budget was charged in advance for what the windows allow.
fn has_uncharged_data(traffic: &Traffic, windows: &Windows) -> bool {
    traffic.has_long_data.load(Ordering::Relaxed) && !windows.are_charged_in_advance()
}

/// Tells the client the size that the receive windows of its streams should now have.
/// `announced_size` is the size that the client was told last.
fn update_windows(
    cx: &mut Context<'_>,
    connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    windows: &Windows,
    traffic: &Traffic,
    announced_size: &mut u32,
) {
    // A new size applies once the client acknowledges it. If the windows have shrunk, a stream may
    // then need a window update that h2 would not send by itself.
    if traffic.take_settings_ack() {
        windows.send_due_updates();
    }
    let wanted_size = windows.poll_size(cx);
    if wanted_size == *announced_size {
        return;
    }
    // Setting the size fails until the client acknowledges the previous one. The acknowledgement
    // wakes this task, which then tries again.
    if connection.set_initial_window_size(wanted_size).is_ok() {
        *announced_size = wanted_size;
        // h2 sends the new setting only when it is polled again.
        cx.waker().wake_by_ref();
    }
}

/// Starts a call in the current task, so that the call charges or drops its bytes at once. A new
/// task might run only after thousands of other connections had read as many uncharged bytes.
fn poll_once_then_spawn(call: impl Future<Output = Option<()>> + Send + 'static) {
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
        .max_concurrent_reset_streams(REMEMBERED_RESETS_MAX)
        .reset_stream_duration(RESETS_REMEMBERED_FOR)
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

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;

    use super::*;
    use crate::api::limits::{Budget, STALL_TIMEOUT};

    const HOUR: Duration = Duration::from_secs(3600);

    /// Others always need the memory of a stalled stream.
    fn accounting() -> Arc<Accounting> {
        let budget = Budget::new(1 << 30);
        Arc::new(Accounting {
            buffers: Arc::new(budget.common_share(MemoryKind::OutputBuffers)),
            budget,
            note_buffers: Box::new(drop),
            confirm_reset: Box::new(|_| true),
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
