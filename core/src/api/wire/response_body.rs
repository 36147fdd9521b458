//! The body of a response: gRPC messages, then the trailer `grpc-status`.
//!
//! tonic would copy every message into a buffer. Here only short messages are copied, several into
//! one frame, and the parts of a long message are sent without copying. A [`Share`] is a message's
//! charge against the memory budget for clients.
//!
//! The parts of an [`EncodedResponse`] are sent in this order: `head`, `body` and `rest`, which are
//! in memory, and then `later`, which is read from the store as the client receives it.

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

use super::later_parts::{self, LaterParts};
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
    /// for each frame would copy it several times, and use up to twice the memory that is charged
    /// for it.
    static JOINED: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The messages of a stream to the client.
pub type ResponseStream = Pin<Box<dyn Stream<Item = Result<EncodedResponse, Status>> + Send>>;

/// A callback that receives the number and the total length of the messages that are sent.
pub type OnSent = Box<dyn Fn(usize, usize) + Send>;

type PolledFrame = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// One message that is being sent.
struct Parts {
    /// The unsent remainder of the current part.
    current: Bytes,
    /// The charge for the current part.
    charge: Option<Arc<Share>>,
    /// The gRPC prefix with the message's head and, if it is short, its body.
    first: Option<Bytes>,
    /// The further parts that are already in memory.
    held: IntoIter<Bytes>,
    /// The parts that are read from the store on demand.
    later: Option<LaterParts>,
}

impl Parts {
    fn of(response: EncodedResponse) -> Result<Self, Status> {
        let Ok(len) = u32::try_from(response.len()) else {
            let text = "metastore: the response is longer than 4 GiB; ask for fewer keys";
            return Err(Status::out_of_range(text));
        };
        let EncodedResponse { head, body, rest, later, memory } = response;
        let copies_body = body.len() <= COPIED_MAX;
        let copied_len = if copies_body { body.len() } else { 0 };
        let mut first = BytesMut::with_capacity(PREFIX_LEN + head.len() + copied_len);
        put_prefix(&mut first, len);
        first.put_slice(&head);
        let mut held = Vec::new();
        if copies_body {
            first.put_slice(&body);
        } else {
            held.reserve_exact(1 + rest.len());
            held.push(body);
        }
        held.extend(rest);
        // The later parts are charged to the same client, beginning with an empty share.
        let empty_share = memory.as_ref().map(Share::another);
        let later = later.map(|later| later_parts::read(later, empty_share));
        let first = Some(first.freeze());
        let held = held.into_iter();
        // Most responses are short and have no share.
        let charge = memory.filter(|share| share.bytes() > 0).map(Arc::new);
        Ok(Self { current: Bytes::new(), charge, first, held, later })
    }

    /// Removes and returns the next part that need not be read from the store.
    fn take_part_in_memory(&mut self) -> Option<Bytes> {
        match self.first.take() {
            Some(first) => Some(first),
            None => self.held.next(),
        }
    }

    /// The next frame; `None` at the end. After an error the message stays incomplete.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if self.current.is_empty() {
            if let Some(part) = self.take_part_in_memory() {
                self.current = part;
            } else {
                // The charge for the sent part is held until the end of this block. By then the
                // next part waits in the queue for memory, and can receive what is released.
                let _sent_charge = self.charge.take();
                let Some(later) = &mut self.later else { return Poll::Ready(None) };
                match ready!(later.as_mut().poll_next(cx)) {
                    Some(Ok((part, share))) => {
                        self.current = part;
                        self.charge = share.map(Arc::new);
                    }
                    Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                    None => return Poll::Ready(None),
                }
            }
        }
        let frame = match self.current.len() > FRAME_BYTES {
            true => self.current.split_to(FRAME_BYTES),
            false => std::mem::take(&mut self.current),
        };
        Poll::Ready(Some(Ok(match &self.charge {
            // The frame is a slice of its part, so it keeps the whole part in memory.
            Some(charge) => guarded(frame, Arc::clone(charge)),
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
