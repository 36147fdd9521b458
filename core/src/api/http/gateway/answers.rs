//! The responses of a call, as pieces of JSON.
//!
//! A long message goes out in pieces, so that a slow client holds little memory. But some clients
//! parse each chunk of an HTTP/1.1 stream by itself. There a message is joined into one piece.
//! A piece is charged to the memory budget until it is sent.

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
const SCARCE_PIECE_BYTES: usize = 12 << 10;
/// Other tasks run after this much JSON. Otherwise a thousand clients that read fast would delay
/// each small call of their thread by seconds.
const TURN_BYTES: usize = 32 << 10;
/// A message with more JSON than this is not joined.
const JOINED_MAX: usize = 16 << 20;
/// JSON takes up to five times the bytes of protobuf, for the events of deleted short keys.
const GROWTH_MAX: usize = 5;
/// A message waits this long for memory to be joined in. Then it goes out in pieces.
const MEMORY_WAIT: Duration = Duration::from_secs(10);

/// Returns the error that ends a stream between two messages.
pub(super) type Interruption = Pin<Box<dyn Future<Output = Status> + Send>>;

pub(super) struct Piece {
    pub json: Bytes,
    /// It ends its message. In a stream it then ends with a newline.
    pub is_last: bool,
}

pub(super) struct Answers {
    pub is_stream: bool,
    /// A message has gone out in part, so no error can be written as JSON.
    pub is_inside_message: bool,
    body: CountedBody,
    /// The part of the last frame that `responses` has not got yet.
    frame: Bytes,
    responses: JsonResponses,
    interruption: Option<Interruption>,
    /// An empty share of the client.
    memory: Option<Share>,
    /// Each message should be one piece.
    joins: bool,
    /// The bytes of JSON since the task last yielded.
    in_turn: usize,
}

impl Answers {
    pub(super) fn new(
        route: &Route,
        body: CountedBody,
        interruption: Option<Interruption>,
        memory: Option<Share>,
        joins: bool,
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
            joins,
            in_turn: 0,
        }
    }

    /// `None`: the call has ended well. Must not be called again after that, or after an error.
    pub(super) async fn next(&mut self) -> Result<Option<Piece>, Status> {
        if self.in_turn >= TURN_BYTES {
            self.in_turn = 0;
            yield_now().await;
        }
        let mut json = Vec::new();
        let mut joined = None;
        let mut has_begun = self.is_inside_message;
        let is_last = loop {
            match self.responses.write(&mut json)? {
                Progress::Begins(len) => {
                    has_begun = true;
                    json.reserve(2 * len.min(SCARCE_PIECE_BYTES) + 128);
                    if self.is_stream {
                        json.extend_from_slice(br#"{"result":"#);
                    }
                    if self.joins
                        && len > SHORT_MAX
                        && let Some(memory) = &self.memory
                    {
                        joined = Box::pin(memory_to_join(memory.another(), len)).await;
                    }
                }
                Progress::Ended => break true,
                Progress::NeedsBytes => {
                    let piece_max = if joined.is_some() { JOINED_MAX } else { self.piece_bytes() };
                    if json.len() >= piece_max {
                        break false;
                    }
                    if !self.read(has_begun).await? {
                        return Ok(None);
                    }
                }
            }
        };
        if is_last && self.is_stream {
            json.extend_from_slice(b"}\n");
        } else if is_last {
            // The status follows the message at once. With it the call is counted.
            let is_inside_message = false;
            self.read(is_inside_message).await?;
        }
        self.is_inside_message = !is_last;
        self.in_turn += json.len();
        Ok(Some(Piece { json: self.charged(json, joined), is_last }))
    }

    /// The frames of `json` have freed their memory, and `json` takes their place. It does not wait
    /// for that: the client's next responses do.
    fn charged(&self, mut json: Vec<u8>, joined: Option<Share>) -> Bytes {
        let mut memory = match (joined, &self.memory) {
            (Some(joined), _) => joined,
            (None, Some(client)) if json.len() > UNCOUNTED_BYTES => self.share_for_piece(client),
            (None, _) => return json.into(),
        };
        json.shrink_to_fit();
        memory.resize(json.len());
        memory.attach(json)
    }

    fn share_for_piece(&self, client: &Share) -> Share {
        // Until the last piece, the call's remaining frames make other responses wait. That piece
        // also counts for the reserve, which would otherwise admit one response after another.
        let has_ended = !self.is_stream && !self.is_inside_message;
        if has_ended { client.of_kind(Held::Responses).for_message(0) } else { client.another() }
    }

    fn piece_bytes(&self) -> usize {
        if self.memory.as_ref().is_none_or(Share::is_ample) {
            PIECE_BYTES
        } else {
            SCARCE_PIECE_BYTES
        }
    }

    /// Passes on as much of the frame as makes one piece.
    fn convert(&mut self) {
        let len =
            if self.frame.len() > SCARCE_PIECE_BYTES { self.piece_bytes() } else { usize::MAX };
        self.responses.push(&self.frame.split_to(len.min(self.frame.len())));
    }

    /// Takes the next frame of the call. Returns `false` at its end.
    async fn read(&mut self, is_inside_message: bool) -> Result<bool, Status> {
        if !self.frame.is_empty() {
            self.convert();
            return Ok(true);
        }
        let frame = match &mut self.interruption {
            Some(interruption) if !is_inside_message => tokio::select! {
                biased;
                status = interruption => return Err(status),
                frame = self.body.frame() => frame,
            },
            _ => self.body.frame().await,
        };
        let Some(frame) = frame.transpose()? else { return Ok(false) };
        match frame.into_data() {
            Ok(bytes) => {
                self.frame = bytes;
                self.convert();
                Ok(true)
            }
            Err(frame) => match frame.trailers_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() != Code::Ok => Err(status),
                _ => Ok(false),
            },
        }
    }
}

/// Memory for the JSON of a message of `len` bytes. `None`: it goes out in pieces.
async fn memory_to_join(memory: Share, len: usize) -> Option<Share> {
    if len > JOINED_MAX / 4 * 3 {
        return None;
    }
    let waiting = memory.wait_for((GROWTH_MAX * len).min(JOINED_MAX), Turn::Begins);
    timeout(MEMORY_WAIT, waiting).await.ok()?
}
