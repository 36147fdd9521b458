//! A connection of HTTP/2: accepts its streams, sends their responses, and pings its client.
//!
//! It uses h2 without hyper, which opens the window of a stream for each frame that is read.
//! `api/grpc/read_ahead.rs` has to read frames without that.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::{Method, Request, Response, header};
use http_body::Body;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

use super::authority::reader::AnyAuthority;
use super::coalescing::Coalescing;
use super::traffic::{Metered, Traffic};
use crate::api::router::CountedBody;

/// Streams that a client may reset before they are accepted. A client that cancels all its watches
/// at once stays below this limit.
pub(crate) const PENDING_RESETS_MAX: usize = 20_000;
/// Bytes of a connection that may have arrived without being read.
const CONNECTION_WINDOW: u32 = 8 << 20;
/// Bytes of a stream that may have arrived without being read. A request of the default maximum
/// size, 1.5 MiB, arrives without waiting for the window.
const STREAM_WINDOW: u32 = (3 << 19) + (16 << 10);
/// Most bytes of a request's metadata. Tokens and tracing baggage can exceed HTTP/2's usual 16 KiB.
const HEADER_BYTES_MAX: u32 = 256 << 10;
/// A client is pinged every 60 s, and may then be silent for 60 s. TCP keepalive is not enough:
/// the client's kernel answers it even when the client's process hangs.
const PING_AFTER: Duration = Duration::from_secs(60);
const PONG_WITHIN: Duration = Duration::from_secs(60);
/// A connection that takes longer than this to shut down had responses to send.
const IDLE_SHUTDOWN: Duration = Duration::from_millis(10);
/// Such a connection stays open for this time after the last of them.
const LINGER: Duration = Duration::from_secs(1);

/// Serves a connection until it ends. After `goes_away`, the calls under way are the last.
/// `note_buffers` gets the bytes that the library may hold for the connection.
pub(super) async fn serve<F>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    streams_max: u32,
    route: impl Fn(Request<RecvStream>) -> F,
    note_buffers: impl Fn(usize),
    goes_away: impl Future<Output = ()>,
) -> Result<(), h2::Error>
where
    F: Future<Output = Result<Response<CountedBody>, Infallible>> + Send + 'static,
{
    let traffic = Arc::<Traffic>::default();
    let stream = Metered::new(stream, Arc::clone(&traffic));
    let stream = Coalescing::new(AnyAuthority::new(stream, HEADER_BYTES_MAX));
    let output = stream.clone();
    let handshake = Box::pin(protocol(streams_max).handshake::<_, Bytes>(stream));
    let Ok(connection) = timeout(PING_AFTER + PONG_WITHIN, handshake).await else { return Ok(()) };
    let mut connection = connection?;
    let is_gone = client_is_gone(connection.ping_pong(), &traffic);
    let (mut goes_away, mut shutdown_began) = (pin!(Some(goes_away)), None);
    let accepting = poll_fn(|cx| {
        if goes_away.as_mut().as_pin_mut().is_some_and(|it| it.poll(cx).is_ready()) {
            goes_away.set(None);
            shutdown_began = Some(Instant::now());
            connection.graceful_shutdown();
        }
        while let Poll::Ready(accepted) = connection.poll_accept(cx) {
            let Some(accepted) = accepted else { return Poll::Ready(Ok(())) };
            let (request, reply) = match accepted {
                Ok(stream) => stream,
                Err(error) => return Poll::Ready(Err(error)),
            };
            let wants_body = request.method() != Method::HEAD;
            tokio::spawn(respond(route(request), reply, wants_body));
        }
        if let Poll::Ready(Err(error)) = output.poll_send(cx) {
            tracing::debug!(%error, "a write to a client has failed");
            return Poll::Ready(Ok(()));
        }
        // After the requests: one of them may have named a user.
        note_buffers(traffic.settle());
        Poll::Pending
    });
    let ended = tokio::select! {
        biased;
        () = is_gone => return Ok(()),
        ended = accepting => ended,
    };
    // While the client reads its last responses it may still send. If the connection were closed
    // now, it would be reset, and the client would lose what it has not read.
    if shutdown_began.is_some_and(|since| since.elapsed() > IDLE_SHUTDOWN) {
        sleep(LINGER).await;
    }
    ended
}

fn protocol(streams_max: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(streams_max)
        .initial_window_size(STREAM_WINDOW)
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
async fn client_is_gone(pings: Option<PingPong>, traffic: &Traffic) {
    let Some(mut pings) = pings else { return pending().await };
    loop {
        sleep(PING_AFTER).await;
        let mut pong = pin!(pings.ping(Ping::opaque()));
        loop {
            let reads = traffic.reads.load(Ordering::Relaxed);
            match timeout(PONG_WITHIN, &mut pong).await {
                Ok(_answered_or_closed) => break,
                Err(_late) if traffic.reads.load(Ordering::Relaxed) == reads => return,
                Err(_late) => {}
            }
        }
    }
}

/// Sends the response of one stream. `None`: the stream was reset, which cancels its call.
async fn respond(
    response: impl Future<Output = Result<Response<CountedBody>, Infallible>>,
    mut reply: SendResponse<Bytes>,
    wants_body: bool,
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
    send_body(stream, body).await
}

/// `None`: there is nothing more to send.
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

async fn send_body(mut stream: SendStream<Bytes>, mut body: CountedBody) -> Option<()> {
    loop {
        let next = poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
            Poll::Ready(next) => Poll::Ready(Some(next)),
            Poll::Pending => stream.poll_reset(cx).map(|_reset| None),
        });
        let data = match next.await?.map(|frame| frame.map(|frame| frame.into_data())) {
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(frame))) => {
                stream.reserve_capacity(0);
                return stream.send_trailers(frame.into_trailers().ok()?).ok();
            }
            Some(Err(_broken_off)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return None;
            }
            None => return stream.send_data(Bytes::new(), true).ok(),
        };
        // The library takes a whole frame, so the next one is made only when the client reads.
        if !data.is_empty() {
            stream.reserve_capacity(1);
            while stream.capacity() == 0 {
                poll_fn(|cx| stream.poll_capacity(cx)).await?.ok()?;
            }
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// The time after which a connection without requests is closed.
    async fn lasts<C>(client: impl FnOnce(DuplexStream) -> C) -> Duration
    where
        C: Future<Output = ()> + Send + 'static,
    {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        tokio::spawn(client(theirs));
        let since = Instant::now();
        drop(timeout(HOUR, serve(ours, 8, |_request| pending(), drop, pending())).await);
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
