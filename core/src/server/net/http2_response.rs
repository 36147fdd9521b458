//! Sends the response of one HTTP/2 stream through the crate h2, no faster than the client reads
//! it. A stream that cannot send for too long may be reset, to free its memory.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{Response, header};
use http_body::Body;
use tokio::time::Instant;

use super::backpressure::Backpressure;
use super::http2_accounting::Accounting;
use crate::api::limits::StallTimer;
use crate::api::router::CountedBody;

/// Sends the response of one stream. If the client resets the stream, this returns early, which
/// cancels the call. The result exists only so that `?` can be used.
pub(super) async fn respond(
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

/// Sends the frames of `body`, and ends the stream. Returns `None` if the stream was reset.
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
                    // No more data follows, so unused capacity returns to the connection.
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
        // h2 is given only as much data as the client's window admits. It would buffer any excess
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
        // An empty frame that does not end the stream is skipped. A client that is built on the
        // crate h2 closes its connection at the 101st such frame.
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
                    // The code INTERNAL_ERROR is safe for both kinds of calls: etcd's client then
                    // resumes a watch, but does not repeat a write.
                    stream.send_reset(Reason::INTERNAL_ERROR);
                    return Poll::Ready(None);
                }
            }
        }
    })
}
