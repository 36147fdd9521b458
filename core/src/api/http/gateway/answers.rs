//! Converts the gRPC responses of a call to *answers*: the JSON that the client receives.
//!
//! A long message is sent in several *pieces*, so that a slow client holds little memory. However,
//! some clients parse each chunk of an HTTP/1.1 stream by itself, so on such a stream each message
//! is *joined* into one piece if memory allows.
//!
//! A piece is charged to the memory budget (`api/limits/memory/`) until it is sent. A [`Share`] is
//! such a charge, and frees its bytes when it is dropped.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::task::yield_now;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::routes::Route;
use crate::api::grpc::counted::CountedBody;
use crate::api::limits::{MemoryKind, Share, Turn};
use crate::api::wire::json::responses::{JsonResponses, Progress, SHORT_MAX};
use crate::api::wire::response::UNCOUNTED_BYTES;

/// A piece of a long message goes out when it has this many bytes.
const PIECE_BYTES: usize = 64 << 10;
/// Replaces [`PIECE_BYTES`] while memory is not ample.
const SCARCE_PIECE_BYTES: usize = 12 << 10;
/// The task yields after it has produced this much JSON. Otherwise a thousand clients that read
/// fast would delay each small call on their thread by seconds.
const YIELD_AFTER_BYTES: usize = 32 << 10;
/// A message with more JSON than this is not joined.
const JOINED_MAX: usize = 16 << 20;
/// A longer protobuf message is not joined, because base64 turns 3 bytes into 4, so that its JSON
/// would exceed [`JOINED_MAX`].
const JOINED_PROTOBUF_MAX: usize = JOINED_MAX / 4 * 3;
/// JSON takes up to five times the bytes of protobuf, for the events of deleted short keys.
const GROWTH_MAX: usize = 5;
/// The capacity that is reserved for the JSON around a message.
const ENVELOPE_BYTES: usize = 128;
/// If the memory for joining a message is not granted in this time, the message is sent in pieces.
const JOIN_MEMORY_TIMEOUT: Duration = Duration::from_secs(10);

/// A future that completes with an error when a stream has to end. It is polled only between two
/// messages.
pub(super) type Interruption = Pin<Box<dyn Future<Output = Status> + Send>>;

pub(super) struct Piece {
    pub json: Bytes,
    /// This is the last piece of its message. In a stream, it then ends with a newline.
    pub is_last: bool,
}

/// A piece that is being written.
#[derive(Default)]
struct Draft {
    /// The memory that was granted for sending the whole message as this one piece.
    join_memory: Option<Share>,
    json: Vec<u8>,
    is_last: bool,
}

/// The result of [`Answers::feed`].
#[derive(PartialEq, Eq)]
enum Fed {
    Bytes,
    /// The call has ended successfully, and has no more bytes.
    End,
}

/// Reads the gRPC frames of one call, and returns their JSON piece by piece.
pub(super) struct Answers {
    pub is_stream: bool,
    /// A message has gone out in part, so no error can be written as JSON.
    pub is_inside_message: bool,
    body: CountedBody,
    /// The part of the last frame that has not been passed to `encoder` yet.
    frame: Bytes,
    encoder: JsonResponses,
    interruption: Option<Interruption>,
    /// A share without bytes that identifies the client. Each charge starts as a copy of it. If it
    /// is `None`, no piece is charged, and no long message is joined.
    client_share: Option<Share>,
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
        client_share: Option<Share>,
        joins_messages: bool,
    ) -> Self {
        let is_stream = route.is_stream();
        let encoder = JsonResponses::new(route.method.response);
        Self {
            is_stream,
            is_inside_message: false,
            body,
            frame: Bytes::new(),
            encoder,
            interruption,
            client_share,
            joins_messages,
            bytes_since_yield: 0,
        }
    }

    /// Returns the next piece, or `None` if the call has ended successfully. Must not be called
    /// again after `None` or after an error.
    pub(super) async fn next(&mut self) -> Result<Option<Piece>, Status> {
        if self.bytes_since_yield >= YIELD_AFTER_BYTES {
            self.bytes_since_yield = 0;
            yield_now().await;
        }
        let Some(mut draft) = self.write_draft().await? else { return Ok(None) };
        let is_last = draft.is_last;
        if is_last {
            self.end_message(&mut draft).await?;
        }
        self.is_inside_message = !is_last;
        self.bytes_since_yield += draft.json.len();
        Ok(Some(Piece { json: self.charge_piece(draft), is_last }))
    }

    /// Writes JSON until the message ends or the piece is full. Returns `None` if the call has
    /// ended successfully.
    async fn write_draft(&mut self) -> Result<Option<Draft>, Status> {
        let mut draft = Draft::default();
        // A stream is interrupted only between two messages.
        let mut may_interrupt = !self.is_inside_message;
        loop {
            match self.encoder.write(&mut draft.json)? {
                Progress::Begins(len) => {
                    may_interrupt = false;
                    self.begin_message(&mut draft, len).await;
                }
                Progress::Ended => {
                    draft.is_last = true;
                    return Ok(Some(draft));
                }
                Progress::NeedsBytes => {
                    let piece_max =
                        if draft.join_memory.is_some() { JOINED_MAX } else { self.piece_bytes() };
                    if draft.json.len() >= piece_max {
                        return Ok(Some(draft));
                    }
                    let fed = self.feed(may_interrupt).await?;
                    if fed == Fed::End {
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// Prepares `draft` for a message of `len` bytes of protobuf. If the message is to be joined,
    /// this waits for the memory.
    async fn begin_message(&mut self, draft: &mut Draft, len: usize) {
        // This estimates the smallest first piece, with JSON twice as long as its protobuf. The
        // buffer grows if necessary.
        draft.json.reserve(2 * len.min(SCARCE_PIECE_BYTES) + ENVELOPE_BYTES);
        if self.is_stream {
            draft.json.extend_from_slice(br#"{"result":"#);
        }
        // The encoder writes a short message in one step, so that is one piece anyway.
        let is_long = len > SHORT_MAX;
        if self.joins_messages
            && is_long
            && let Some(client_share) = &self.client_share
        {
            // The box keeps the state of this wait out of the future of every call.
            draft.join_memory = Box::pin(memory_to_join(client_share.empty_like(), len)).await;
        }
    }

    /// Finishes the message whose last piece is `draft`.
    async fn end_message(&mut self, draft: &mut Draft) -> Result<(), Status> {
        if self.is_stream {
            draft.json.extend_from_slice(b"}\n");
        } else {
            // The status of a unary call follows its message at once. It is read now, because that
            // counts the call as handled.
            let may_interrupt = true;
            self.feed(may_interrupt).await?;
        }
        Ok(())
    }

    /// Charges the piece to the budget until it is sent. The frames from which it was made have
    /// freed their memory, so the charge does not wait even if it exceeds the limit. The client's
    /// next responses wait instead.
    fn charge_piece(&self, draft: Draft) -> Bytes {
        let Draft { mut json, join_memory, is_last } = draft;
        let mut share = match (join_memory, &self.client_share) {
            (Some(join_memory), _) => join_memory,
            (None, Some(client_share)) if json.len() > UNCOUNTED_BYTES => {
                let ends_unary_call = is_last && !self.is_stream;
                if ends_unary_call {
                    small_response_share(client_share)
                } else {
                    client_share.empty_like()
                }
            }
            (None, _) => return json.into(),
        };
        json.shrink_to_fit();
        share.resize(json.len());
        share.attach(json)
    }

    fn piece_bytes(&self) -> usize {
        if self.client_share.as_ref().is_none_or(Share::is_ample) {
            PIECE_BYTES
        } else {
            SCARCE_PIECE_BYTES
        }
    }

    /// Passes the next part of the frame to `encoder`, at most enough for one piece.
    fn feed_from_frame(&mut self) {
        // A short frame fits into any piece, so the supply of memory need not be checked.
        let len = if self.frame.len() <= SCARCE_PIECE_BYTES {
            self.frame.len()
        } else {
            self.frame.len().min(self.piece_bytes())
        };
        self.encoder.push(&self.frame.split_to(len));
    }

    /// Passes more bytes to `encoder`, from the current frame or the next one. With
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

/// Returns an empty share for the last piece of a unary call.
///
/// The budget has a reserve for small responses, and admits a new one while that reserve has room.
/// The frames of a call count as a response only until they are converted. So the last piece takes
/// their place in the reserve. Otherwise the reserve would admit one response after another,
/// although none of them has been sent.
fn small_response_share(client_share: &Share) -> Share {
    // The length only selects the reserve, and 0 does so for a piece of any length.
    client_share.of_kind(MemoryKind::Responses).for_message(0)
}

/// Waits for the memory for the JSON of a message of `len` bytes. Returns `None` if the message has
/// to be sent in pieces.
async fn memory_to_join(memory: Share, len: usize) -> Option<Share> {
    if len > JOINED_PROTOBUF_MAX {
        return None;
    }
    let json_bytes_max = (GROWTH_MAX * len).min(JOINED_MAX);
    // With `Turn::Begins`, this call does not go ahead of the other calls that wait for memory.
    let waiting = memory.wait_for(json_bytes_max, Turn::Begins);
    timeout(JOIN_MEMORY_TIMEOUT, waiting).await.ok()?
}
