//! The body of a response: gRPC messages, then the trailer `grpc-status`.
//!
//! tonic would copy every message into a buffer. Here only short messages are copied, several into
//! one frame, and the parts of a long message are sent without copying.
//!
//! The parts of an [`EncodedResponse`] are sent in this order: `head`, `body` and `rest`, which are
//! in memory, and then `later`, which is read from the store as the client receives it.
//!
//! A part that is in memory counts against the memory budget for clients through a [`Share`], until
//! that share is dropped. If the budget has no room for a `later` part, the part waits for its
//! share in the budget's queue, together with those of other responses.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::vec::IntoIter;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::Stream;
use http::{HeaderMap, HeaderValue};
use http_body::{Body, Frame};
use tonic::{Code, Status};

use super::later_parts::{self, LaterParts, Part};
use super::response::EncodedResponse;
use crate::api::limits::{Share, guarded};
use crate::rpc::PREFIX_LEN;

/// A message, or the `body` of a message, is *short* up to this length. It is then copied behind
/// its gRPC prefix, because a copy costs less than a frame.
const COPIED_MAX: usize = 4 << 10;
/// The longest frame. The limit is needed because the connection buffers a whole frame as soon as
/// the client's flow-control window has one free byte.
const FRAME_BYTES: usize = 64 << 10;
/// A frame takes no further message once it has this many bytes. Each stream whose client is behind
/// holds one such frame, so this matters with thousands of watch streams.
const JOINED_BYTES: usize = 4 << 10;

thread_local! {
    /// A reusable buffer in which the short messages of a frame are collected. Growing a new buffer
    /// for each frame would copy it several times, and use up to twice the memory that the budget
    /// counts for it.
    static JOINED: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The messages of a stream to the client.
pub type ResponseStream = Pin<Box<dyn Stream<Item = Result<EncodedResponse, Status>> + Send>>;

/// A callback that receives the number and the total length of the messages that are sent.
pub type OnSent = Box<dyn Fn(usize, usize) + Send>;

type PolledFrame = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// One message that is being sent. The first four fields contain its unsent bytes, in order.
struct Parts {
    /// The remainder of the part that is being cut into frames. It came from one of the next three
    /// fields.
    unsent_of_part: Bytes,
    /// The gRPC prefix and the response's `head`. A short `body` is appended here too.
    prefix_and_head: Option<Bytes>,
    /// The response's `body`, unless it is short, and its `rest`.
    body_and_rest: IntoIter<Bytes>,
    /// The response's `later`, which is read from the store on demand.
    later: Option<LaterParts>,
    /// The share that covers the part being sent. The response's own share covers everything before
    /// `later`, and each part of `later` comes with a new one.
    share: Option<Arc<Share>>,
}

impl Parts {
    fn of(response: EncodedResponse) -> Result<Self, Status> {
        let Ok(len) = u32::try_from(response.len()) else {
            let text = "metastore: the response is longer than 4 GiB; ask for fewer keys";
            return Err(Status::out_of_range(text));
        };
        let EncodedResponse { head, body, rest, later, memory: share } = response;
        let copies_body = body.len() <= COPIED_MAX;
        let copied_len = if copies_body { body.len() } else { 0 };
        let mut prefix_and_head = BytesMut::with_capacity(PREFIX_LEN + head.len() + copied_len);
        put_prefix(&mut prefix_and_head, len);
        prefix_and_head.put_slice(&head);
        let mut body_and_rest = Vec::new();
        if copies_body {
            prefix_and_head.put_slice(&body);
        } else {
            body_and_rest.reserve_exact(1 + rest.len());
            body_and_rest.push(body);
        }
        body_and_rest.extend(rest);
        // The shares of the later parts belong to the same client as the response's share.
        let empty_share = share.as_ref().map(Share::empty_like);
        let later = later.map(|later| later_parts::read(later, empty_share));
        Ok(Self {
            unsent_of_part: Bytes::new(),
            prefix_and_head: Some(prefix_and_head.freeze()),
            body_and_rest: body_and_rest.into_iter(),
            later,
            // Most responses are short and have no share.
            share: share.filter(|share| share.bytes() > 0).map(Arc::new),
        })
    }

    /// Removes and returns the next part that need not be read from the store.
    fn take_part_in_memory(&mut self) -> Option<Bytes> {
        self.prefix_and_head.take().or_else(|| self.body_and_rest.next())
    }

    /// Polls the next part of `later`, and then releases the share of what was sent before it.
    ///
    /// The order matters. If the budget has no room, polling puts the part into the budget's queue.
    /// Released bytes go to those who are in that queue, so the part can then receive them.
    fn poll_later_then_release_share(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Part, Status>>> {
        let polled = match &mut self.later {
            Some(later) => later.as_mut().poll_next(cx),
            None => Poll::Ready(None),
        };
        self.share = None;
        polled
    }

    /// The next frame; `None` at the end. After an error the message stays incomplete.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if self.unsent_of_part.is_empty() {
            if let Some(part) = self.take_part_in_memory() {
                self.unsent_of_part = part;
            } else {
                match ready!(self.poll_later_then_release_share(cx)) {
                    Some(Ok((part, share))) => {
                        self.unsent_of_part = part;
                        self.share = share.map(Arc::new);
                    }
                    Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                    None => return Poll::Ready(None),
                }
            }
        }
        let frame = match self.unsent_of_part.len() > FRAME_BYTES {
            true => self.unsent_of_part.split_to(FRAME_BYTES),
            false => std::mem::take(&mut self.unsent_of_part),
        };
        Poll::Ready(Some(Ok(match &self.share {
            // The frame is a slice that keeps its whole part in memory, so it holds the share too.
            Some(share) => guarded(frame, Arc::clone(share)),
            None => frame,
        })))
    }
}

fn put_prefix(out: &mut impl BufMut, len: u32) {
    let is_compressed = false;
    out.put_u8(is_compressed.into());
    out.put_u32(len);
}

/// Builds the final frame. Success is `None`, because a `Status` would cost an allocation for each
/// call.
fn trailers(error: Option<&Status>) -> PolledFrame {
    let mut trailers = HeaderMap::with_capacity(1);
    match error.filter(|status| status.code() != Code::Ok) {
        None => {
            trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
        }
        Some(status) => status.add_header(&mut trailers)?,
    }
    Poll::Ready(Some(Ok(Frame::trailers(trailers))))
}

/// The body of a unary call: one message.
pub struct ResponseBody {
    parts: Parts,
    has_ended: bool,
}

impl ResponseBody {
    pub fn of(response: EncodedResponse) -> Result<Self, Status> {
        Ok(Self { parts: Parts::of(response)?, has_ended: false })
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let error = match ready!(self.parts.poll_frame(cx)) {
            Some(Ok(part)) => return Poll::Ready(Some(Ok(Frame::data(part)))),
            None => None,
            Some(Err(status)) => Some(status),
        };
        self.has_ended = true;
        trailers(error.as_ref())
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

/// The body of a streaming call: messages as the handler makes them.
pub struct StreamBody {
    responses: ResponseStream,
    /// A long message that goes out after the short ones before it.
    long_message: Option<Parts>,
    /// The status of the call, once the handler's stream has ended.
    final_status: Option<Status>,
    /// Whether the trailers have been sent.
    has_ended: bool,
    on_sent: OnSent,
}

impl StreamBody {
    pub fn new(responses: ResponseStream, on_sent: OnSent) -> Self {
        Self { responses, long_message: None, final_status: None, has_ended: false, on_sent }
    }

    /// Appends a short response to `joined`, or sets a long response aside in `self.long_message`.
    fn add_response(&mut self, response: EncodedResponse, joined: &mut Vec<u8>) {
        if response.len() > COPIED_MAX || response.later.is_some() {
            match Parts::of(response) {
                Ok(parts) => self.long_message = Some(parts),
                Err(status) => self.final_status = Some(status),
            }
            return;
        }
        put_prefix(joined, response.len() as u32);
        joined.put_slice(&response.head);
        joined.put_slice(&response.body);
        for part in &response.rest {
            joined.put_slice(part);
        }
    }

    /// Takes the messages that are ready, and returns a frame of the short ones.
    fn gather(&mut self, cx: &mut Context<'_>) -> Option<Bytes> {
        let mut joined = JOINED.take();
        let mut messages = 0;
        let mut bytes = 0;
        while self.long_message.is_none()
            && self.final_status.is_none()
            && joined.len() < JOINED_BYTES
        {
            match self.responses.as_mut().poll_next(cx) {
                Poll::Ready(Some(Ok(response))) => {
                    messages += 1;
                    bytes += response.len();
                    self.add_response(response, &mut joined);
                }
                Poll::Ready(Some(Err(status))) => self.final_status = Some(status),
                Poll::Ready(None) => self.final_status = Some(Status::ok("")),
                Poll::Pending => break,
            }
        }
        // All threads share the counters, so they are updated only once per frame.
        if messages > 0 {
            (self.on_sent)(messages, bytes);
        }
        let frame = (!joined.is_empty()).then(|| Bytes::copy_from_slice(&joined));
        joined.clear();
        JOINED.set(joined);
        frame
    }

    /// Returns the trailers once the handler's stream has ended, and then the end of the body.
    fn poll_trailers(&mut self) -> PolledFrame {
        if self.has_ended {
            return Poll::Ready(None);
        }
        // Without a status, `gather` has polled the handler's stream, which will wake this task.
        let Some(status) = &self.final_status else { return Poll::Pending };
        let last = trailers(Some(status));
        self.has_ended = true;
        last
    }
}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        loop {
            if let Some(joined) = self.gather(cx) {
                return Poll::Ready(Some(Ok(Frame::data(joined))));
            }
            // No short message is ready. A long message comes next if there is one, and the
            // trailers come last.
            let Some(long_message) = &mut self.long_message else { return self.poll_trailers() };
            match ready!(long_message.poll_frame(cx)) {
                Some(Ok(part)) => return Poll::Ready(Some(Ok(Frame::data(part)))),
                Some(Err(status)) => {
                    self.long_message = None;
                    self.final_status = Some(status);
                }
                None => self.long_message = None,
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
#[path = "response_body_tests.rs"]
mod tests;
