//! Converts the gRPC responses of a call to pieces of JSON.
//!
//! A long message is sent in several pieces, so that a slow client holds little memory. However,
//! some clients parse each chunk of an HTTP/1.1 stream by itself, so on such a stream each message
//! is *joined* into one piece if memory allows. A piece is charged to the memory budget until it is
//! sent.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::task::yield_now;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::routes::Route;
use crate::api::grpc::counted::CountedBody;
use crate::api::limits::{Held, Share, Turn};
use crate::api::wire::json::responses::{JsonResponses, Progress, SHORT_MAX};
use crate::api::wire::response::UNCOUNTED_BYTES;

/// A piece of a long message goes out when it has this many bytes.
const PIECE_BYTES: usize = 64 << 10;
/// Replaces [`PIECE_BYTES`] while memory is not ample.
const SCARCE_PIECE_BYTES: usize = 12 << 10;
/// The task yields after it has produced this much JSON. Otherwise a thousand clients that read
/// fast would delay each small call on their thread by seconds.
const TURN_BYTES: usize = 32 << 10;
/// A message with more JSON than this is not joined.
const JOINED_MAX: usize = 16 << 20;
/// JSON takes up to five times the bytes of protobuf, for the events of deleted short keys.
const GROWTH_MAX: usize = 5;
/// The capacity that is reserved for the JSON around a message.
const ENVELOPE_BYTES: usize = 128;
/// A message waits this long for the memory to be joined. After that, it is sent in pieces.
const MEMORY_WAIT: Duration = Duration::from_secs(10);

/// A future that completes with an error when a stream has to end. It is polled only between two
/// messages.
pub(super) type Interruption = Pin<Box<dyn Future<Output = Status> + Send>>;

pub(super) struct Piece {
    pub json: Bytes,
    /// This is the last piece of its message. In a stream, it then ends with a newline.
    pub is_last: bool,
}

/// The result of [`Answers::feed`].
#[derive(PartialEq, Eq)]
enum Fed {
    Bytes,
    /// The call has ended successfully, and has no more bytes.
    End,
}

/// The responses of one call.
pub(super) struct Answers {
    pub is_stream: bool,
    /// A message has gone out in part, so no error can be written as JSON.
    pub is_inside_message: bool,
    body: CountedBody,
    /// The part of the last frame that has not been passed to `responses` yet.
    frame: Bytes,
    responses: JsonResponses,
    interruption: Option<Interruption>,
    /// An empty share of the memory budget, from which the charges for this client are derived.
    memory: Option<Share>,
    /// Each message should be one piece.
    joins_messages: bool,
    /// The bytes of JSON since the task last yielded.
    bytes_since_yield: usize,
}

impl Answers {
    pub(super) fn new(
        route: &Route,
        body: CountedBody,
        interruption: Option<Interruption>,
        memory: Option<Share>,
        joins_messages: bool,
    ) -> Self {
        let is_stream = route.is_stream();
        let responses = JsonResponses::new(route.method.response);
        Self {
            is_stream,
            is_inside_message: false,
            body,
            frame: Bytes::new(),
            responses,
            interruption,
            memory,
            joins_messages,
            bytes_since_yield: 0,
        }
    }

    /// Returns the next piece, or `None` if the call has ended successfully. Must not be called
    /// again after `None` or after an error.
    pub(super) async fn next(&mut self) -> Result<Option<Piece>, Status> {
        if self.bytes_since_yield >= TURN_BYTES {
            self.bytes_since_yield = 0;
            yield_now().await;
        }
        let mut json = Vec::new();
        // The memory that was granted for sending the message as one piece.
        let mut join_memory = None;
        // A stream is interrupted only between two messages.
        let mut may_interrupt = !self.is_inside_message;
        let is_last = loop {
            match self.responses.write(&mut json)? {
                Progress::Begins(len) => {
                    may_interrupt = false;
                    // This is only an estimate of the first piece. The buffer grows if necessary.
                    json.reserve(2 * len.min(SCARCE_PIECE_BYTES) + ENVELOPE_BYTES);
                    if self.is_stream {
                        json.extend_from_slice(br#"{"result":"#);
                    }
                    if self.joins_messages
                        && len > SHORT_MAX
                        && let Some(memory) = &self.memory
                    {
                        join_memory = Box::pin(memory_to_join(memory.another(), len)).await;
                    }
                }
                Progress::Ended => break true,
                Progress::NeedsBytes => {
                    let piece_max =
                        if join_memory.is_some() { JOINED_MAX } else { self.piece_bytes() };
                    if json.len() >= piece_max {
                        break false;
                    }
                    let fed = self.feed(may_interrupt).await?;
                    if fed == Fed::End {
                        return Ok(None);
                    }
                }
            }
        };
        if is_last && self.is_stream {
            json.extend_from_slice(b"}\n");
        } else if is_last {
            // The status of a unary call follows its message at once. Read it now, because that
            // counts the call as handled.
            let may_interrupt = true;
            self.feed(may_interrupt).await?;
        }
        self.is_inside_message = !is_last;
        self.bytes_since_yield += json.len();
        Ok(Some(Piece { json: self.charge_piece(json, join_memory), is_last }))
    }

    /// Charges `json` to the budget until it is sent. The frames from which it was made have freed
    /// their memory, so the charge does not wait even if it exceeds the limit. The client's next
    /// responses wait instead.
    fn charge_piece(&self, mut json: Vec<u8>, join_memory: Option<Share>) -> Bytes {
        let mut memory = match (join_memory, &self.memory) {
            (Some(join_memory), _) => join_memory,
            (None, Some(client)) if json.len() > UNCOUNTED_BYTES => self.share_for_piece(client),
            (None, _) => return json.into(),
        };
        json.shrink_to_fit();
        memory.resize(json.len());
        memory.attach(json)
    }

    /// Returns the share to which a piece is charged. `is_inside_message` must already describe the
    /// state after that piece.
    fn share_for_piece(&self, client: &Share) -> Share {
        // Before the last piece, the call's remaining frames are still charged as responses, and
        // make other responses wait. The last piece has no such frames behind it, so it is charged
        // as a small response itself. Otherwise the reserve for small messages would admit one
        // response after another.
        let is_last_of_unary = !self.is_stream && !self.is_inside_message;
        if is_last_of_unary {
            client.of_kind(Held::Responses).for_message(0)
        } else {
            client.another()
        }
    }

    fn piece_bytes(&self) -> usize {
        if self.memory.as_ref().is_none_or(Share::is_ample) {
            PIECE_BYTES
        } else {
            SCARCE_PIECE_BYTES
        }
    }

    /// Passes the next part of the frame to `responses`, at most enough for one piece.
    fn feed_from_frame(&mut self) {
        // A short frame fits into any piece, so the supply of memory need not be checked.
        let len = if self.frame.len() <= SCARCE_PIECE_BYTES {
            self.frame.len()
        } else {
            self.frame.len().min(self.piece_bytes())
        };
        self.responses.push(&self.frame.split_to(len));
    }

    /// Passes more bytes to `responses`, from the current frame or the next one. With
    /// `may_interrupt`, the wait for the next frame fails if the stream has to end.
    async fn feed(&mut self, may_interrupt: bool) -> Result<Fed, Status> {
        if !self.frame.is_empty() {
            self.feed_from_frame();
            return Ok(Fed::Bytes);
        }
        let frame = match &mut self.interruption {
            Some(interruption) if may_interrupt => tokio::select! {
                biased;
                status = interruption => return Err(status),
                frame = self.body.frame() => frame,
            },
            _ => self.body.frame().await,
        };
        let Some(frame) = frame.transpose()? else { return Ok(Fed::End) };
        match frame.into_data() {
            Ok(bytes) => {
                self.frame = bytes;
                self.feed_from_frame();
                Ok(Fed::Bytes)
            }
            Err(frame) => match frame.trailers_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() != Code::Ok => Err(status),
                _ => Ok(Fed::End),
            },
        }
    }
}

/// Waits for the memory for the JSON of a message of `len` bytes. Returns `None` if the message has
/// to be sent in pieces.
async fn memory_to_join(memory: Share, len: usize) -> Option<Share> {
    // With base64, the JSON of such a message would exceed the limit.
    if len > JOINED_MAX / 4 * 3 {
        return None;
    }
    let waiting = memory.wait_for((GROWTH_MAX * len).min(JOINED_MAX), Turn::Begins);
    timeout(MEMORY_WAIT, waiting).await.ok()?
}
