//! Splits the body of a gRPC or JSON request into messages, in the order of their arrival.
//!
//! A message that is longer than 4 KiB must be granted memory from the member's budget before the
//! rest of it is read. A request that stops in the middle of a message is refused after a timeout.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http_body::Body;
use hyper::body::Incoming;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;

use super::call_memory::{CallMemory, INCLUDED_BYTES};
use super::read_ahead::ReadAhead;
use super::request_memory::RequestMemory;
use super::window::{Http2Body, Next};
use crate::api::limits::{
    Connection, Held, READING_TXN, RECEIVE_BUFFER_BYTES, SMALL_MESSAGE_BYTES, Share,
};
use crate::api::status::{self, StaticStatus};
use crate::api::telemetry::rpc_metrics::RpcMetrics;
use crate::api::wire::fields::fields;
use crate::api::wire::framing::Framing;
use crate::api::wire::gzip;
use crate::api::wire::json::requests::JsonRequests;
use crate::api::worker::state::Worker;

/// A request of up to this length never waits for memory.
pub(super) const SHORT_BYTES: usize = 4 << 10;
/// The bytes that the kernel and the HTTP library buffer for a waiting request that HTTP/2 flow
/// control does not hold back.
const SOCKET_BYTES: usize = 2 * RECEIVE_BUFFER_BYTES;
/// A request whose body stops arriving is refused after this time.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The messages of a request.
///
/// A call may be answered before all of its body has arrived. Dropping the body then reads and
/// discards the rest. Otherwise the HTTP/2 library would count the frames for the forgotten stream
/// as misuse, and after a thousand of them close the connection with all its other calls.
pub struct RequestBody {
    codec: Codec,
    /// `None` at the end of the body.
    unread: Option<Unread>,
    /// A message that has arrived completely, but has not been granted its memory yet.
    awaiting_memory: Option<Box<SentMessage>>,
    /// The call cannot continue without another message, so the timeout applies even before the
    /// first byte.
    needs_message: bool,
    /// The longest expanded message, if the client may compress its messages.
    gzip_limit: Option<u32>,
    /// A message was just decompressed, so other tasks run before the next message is read.
    has_to_yield: bool,
}

/// A complete message, as the client has sent it.
struct SentMessage {
    bytes: Bytes,
    is_compressed: bool,
}

enum Codec {
    Grpc(Framing),
    Json(JsonRequests),
}

/// Where the bytes of a body come from.
pub enum BodySource {
    Http1(Incoming),
    Http2(Http2Body),
    /// A stream of messages over HTTP/2.
    ReadAhead(Box<ReadAhead>),
    /// The payloads of a websocket's data frames.
    Websocket(mpsc::Receiver<Bytes>),
}

/// The part of the body that has not arrived yet.
struct Unread {
    worker: Arc<Worker>,
    connection: Arc<Connection>,
    source: BodySource,
    /// The timer for [`SILENCE_MAX`]. It runs while the call waits for more bytes.
    silence: Option<Pin<Box<Sleep>>>,
    /// The memory of the next message, if the message is long.
    message_memory: Option<Box<RequestMemory>>,
    /// The charge of the call as a whole.
    call_memory: Option<Arc<CallMemory>>,
}

impl RequestBody {
    pub fn new(worker: &Arc<Worker>, connection: &Arc<Connection>, source: BodySource) -> Self {
        let framing = Framing::new(worker.context.max_message_bytes());
        Self::of(worker, connection, source, Codec::Grpc(framing))
    }

    pub fn json(
        worker: &Arc<Worker>,
        connection: &Arc<Connection>,
        source: BodySource,
        requests: JsonRequests,
    ) -> Self {
        Self::of(worker, connection, source, Codec::Json(requests))
    }

    fn of(
        worker: &Arc<Worker>,
        connection: &Arc<Connection>,
        source: BodySource,
        codec: Codec,
    ) -> Self {
        let connection = Arc::clone(connection);
        let worker = Arc::clone(worker);
        let unread = Unread {
            worker,
            connection,
            source,
            silence: None,
            message_memory: None,
            call_memory: None,
        };
        Self {
            codec,
            unread: Some(unread),
            awaiting_memory: None,
            needs_message: false,
            gzip_limit: None,
            has_to_yield: false,
        }
    }

    /// Counts the bytes for the client of `connection`.
    pub fn set_connection(&mut self, connection: &Arc<Connection>) {
        if let Some(unread) = &mut self.unread
            && !Arc::ptr_eq(&unread.connection, connection)
        {
            unread.connection = Arc::clone(connection);
        }
    }

    /// Charges the bytes that arrive from now on to `memory`.
    pub fn set_call_memory(&mut self, memory: &Arc<CallMemory>) {
        if let Some(unread) = &mut self.unread {
            unread.call_memory = Some(Arc::clone(memory));
        }
    }

    /// Accepts compressed messages that expand to at most `limit` bytes.
    pub fn accept_gzip(&mut self, limit: usize) {
        self.gzip_limit = Some(u32::try_from(limit).unwrap_or(u32::MAX));
    }

    /// Drops the body without reading the rest, which would take memory.
    pub fn abandon(mut self) {
        self.unread = None;
    }

    /// Reads the single request message of a unary or server-streaming call.
    pub async fn only_message(mut self) -> Result<Bytes, Status> {
        self.needs_message = true;
        let message = poll_fn(|cx| self.poll_message(cx)).await;
        message.unwrap_or_else(|| Err(Status::internal("Missing request message.")))
    }

    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if std::mem::take(&mut self.has_to_yield) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if let Err(refused) = ready!(self.poll_memory(cx)) {
                return Poll::Ready(Some(Err(self.refuse(refused))));
            }
            if let Some(message) = self.take_message()? {
                return Poll::Ready(Some(Ok(message)));
            }
            let Some(unread) = &mut self.unread else { return Poll::Ready(None) };
            let held = self.codec.held();
            // If the message has to wait for memory, `poll_memory` does that in the next iteration.
            if self.awaiting_memory.is_some() {
                continue;
            }
            let has_memory = unread.ensure_memory(held, |unread| self.codec.expected(unread));
            if !has_memory {
                continue;
            }
            let next = ready!(unread.poll(cx, self.needs_message || held > 0));
            let Some(received) = next else {
                self.unread = None;
                return Poll::Ready(self.codec.finish().transpose());
            };
            match received.and_then(|bytes| unread.charge(bytes)) {
                Ok(bytes) => self.codec.push(&bytes),
                Err(refused) => return Poll::Ready(Some(Err(self.refuse(refused)))),
            }
        }
    }

    /// Waits until the next message has the memory that it has asked for.
    fn poll_memory(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StaticStatus>> {
        while let Some(unread) = &mut self.unread
            && let Some(message_memory) = &mut unread.message_memory
        {
            // These bytes of the request are in memory, but not in the codec.
            let outside_codec = match (&self.awaiting_memory, &unread.source) {
                (Some(message), _) => message.bytes.len(),
                (None, BodySource::Http2(_) | BodySource::ReadAhead(_)) => 0,
                (None, _) => SOCKET_BYTES.min(message_memory.len),
            };
            if message_memory.poll_granted(cx, self.codec.held() + outside_codec)?.is_ready() {
                break;
            }
            // The client is not to blame for this wait, so the timeout for its silence is stopped.
            unread.silence = None;
            // While the request waits, read the bytes that its window still admits, so that they
            // are charged. The library would otherwise buffer them without a charge.
            let BodySource::Http2(body) = &mut unread.source else { return Poll::Pending };
            let Some(bytes) = ready!(body.poll_withholding(cx)?) else { return Poll::Pending };
            unread.record_received(bytes.len());
            self.codec.push(&bytes);
        }
        Poll::Ready(Ok(()))
    }

    /// Frees the memory of the request, logs the refusal, and returns the error for the client.
    fn refuse(&mut self, refusal: StaticStatus) -> Status {
        let Some(unread) = &mut self.unread else { return refusal.into() };
        unread.message_memory = None;
        if refusal != status::CANCELLED {
            unread.worker.context.telemetry.abuse.log(unread.connection.address, refusal.text);
        }
        let status = status::no_memory(&unread.connection.client, refusal);
        // The rest of an HTTP/1 body is not read here. The connection is closed instead, and its
        // lingering close drains the socket sooner than the HTTP library would.
        if self.needs_message && matches!(unread.source, BodySource::Http1(_)) {
            self.unread = None;
        }
        status
    }

    /// The next message, if it is complete and has its memory.
    fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        let taken = match self.awaiting_memory.take() {
            Some(message) => Some(*message),
            None => self.codec.take_message(self.gzip_limit.is_some())?,
        };
        let Some(sent) = taken else { return Ok(None) };
        let Some(unread) = &mut self.unread else { return Ok(None) };
        unread.silence = None;
        let memory = unread.call_memory.as_deref();
        if let Some(memory) = memory {
            memory.charge_queued_response()?;
        }

        let expanded = match self.gzip_limit {
            Some(limit) if sent.is_compressed => Some(expand(&sent.bytes, limit as usize, memory)?),
            _ => None,
        };
        let len = expanded.as_ref().unwrap_or(&sent.bytes).len();
        if !unread.ensure_memory(len, |_| len) {
            // A compressed message waits as it was sent, and is expanded again.
            self.awaiting_memory = Some(Box::new(sent));
            return Ok(None);
        }
        self.has_to_yield = sent.is_compressed;
        Ok(Some(unread.attach(expanded.unwrap_or(sent.bytes))))
    }
}

/// Decompresses a message to at most `limit` bytes, or to the lower limit of an unauthenticated
/// caller.
fn expand(message: &[u8], limit: usize, memory: Option<&CallMemory>) -> Result<Bytes, Status> {
    let expanded = if let Some(memory) = memory
        && let Some(lower_limit) = memory.gzip_limit()
    {
        if message.len() > lower_limit {
            return Err(memory.refusal.into());
        }
        gzip::expand(message, lower_limit)?.ok_or(memory.refusal)?
    } else {
        gzip::expand(message, limit)?.ok_or_else(|| gzip::too_long(limit))?
    };
    if let Some(memory) = memory {
        memory.charge_received(expanded.len())?;
    }
    Ok(expanded)
}

impl Codec {
    /// The bytes that are buffered and have not been returned as a message.
    fn held(&self) -> usize {
        match self {
            Self::Grpc(framing) => framing.held(),
            Self::Json(requests) => requests.held(),
        }
    }

    /// The most memory that the incomplete message will take.
    fn expected(&self, unread: &Unread) -> usize {
        if let Self::Grpc(framing) = self {
            return framing.expected();
        }
        // base64 takes four bytes for three, and the buffer of JSON grows by doubling. Together
        // that is a factor of 8/3, which is rounded up.
        let most = 3 * unread.worker.context.max_message_bytes();
        let left = match &unread.source {
            BodySource::Http1(incoming) => incoming.size_hint().exact(),
            _ => None,
        };
        match left.and_then(|left| usize::try_from(left).ok()) {
            Some(left) => most.min(left.saturating_add(self.held()).saturating_mul(2)),
            None if self.held() <= SMALL_MESSAGE_BYTES => SMALL_MESSAGE_BYTES,
            None => most,
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        match self {
            Self::Grpc(framing) => framing.push(bytes),
            Self::Json(requests) => requests.push(bytes),
        }
    }

    fn take_message(&mut self, has_encoding: bool) -> Result<Option<SentMessage>, Status> {
        Ok(match self {
            Self::Grpc(framing) => framing
                .take_flagged(has_encoding)?
                .map(|(bytes, is_compressed)| SentMessage { bytes, is_compressed }),
            Self::Json(requests) => {
                requests.take_message()?.map(|bytes| SentMessage { bytes, is_compressed: false })
            }
        })
    }

    /// The last message, or the error, when the body has ended.
    fn finish(&mut self) -> Result<Option<Bytes>, Status> {
        match self {
            Self::Grpc(framing) if framing.held() == 0 => Ok(None),
            Self::Grpc(_) => Err(Status::internal("Unexpected EOF decoding stream.")),
            Self::Json(requests) => requests.finish(),
        }
    }
}

impl BodySource {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        match self {
            Self::Http2(stream) => stream.poll_next(cx),
            Self::ReadAhead(stream) => stream.poll(cx),
            Self::Http1(incoming) => Pin::new(incoming).poll_frame(cx).map(|frame| match frame? {
                // Nothing follows trailers.
                Ok(frame) => frame.into_data().ok().map(Ok),
                Err(_broken) => Some(Err(status::CANCELLED)),
            }),
            Self::Websocket(data) => data.poll_recv(cx).map(|bytes| bytes.map(Ok)),
        }
    }

    /// Whether bytes are left that have to be read and discarded. A websocket discards the data of
    /// an ended call by itself.
    fn has_unread(&self) -> bool {
        match self {
            Self::Http1(incoming) => !incoming.is_end_stream(),
            Self::Http2(stream) => !stream.stream.is_end_stream(),
            Self::ReadAhead(stream) => !stream.has_ended(),
            Self::Websocket(_) => false,
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(unread) = self.unread.take().filter(|unread| unread.source.has_unread()) {
            unread.discard();
        }
    }
}

impl Unread {
    /// The next bytes, or `None` at the end. `needs_bytes` says that the call cannot continue
    /// without them. It is then refused if it waits too long.
    fn poll(&mut self, cx: &mut Context<'_>, needs_bytes: bool) -> Poll<Next> {
        let polled = self.source.poll(cx);
        match &polled {
            Poll::Ready(Some(Ok(bytes))) => self.record_received(bytes.len()),
            Poll::Pending if needs_bytes => {
                return self.poll_overdue(cx).map(|reason| Some(Err(reason)));
            }
            _ => {}
        }
        polled
    }

    /// Widens the HTTP/2 window so that the client can send the missing bytes. Becomes ready with
    /// an error if the request has stalled while others need its memory, or after [`SILENCE_MAX`].
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<StaticStatus> {
        if let Some(message_memory) = &mut self.message_memory {
            if message_memory.widened.is_none()
                && let BodySource::Http2(body) = &self.source
            {
                message_memory.widened = Some(body.windows.widen(message_memory.len));
            }
            if message_memory.poll_stalled(cx).is_ready() {
                return Poll::Ready(status::REQUEST_STALLED);
            }
        }
        let silence = self.silence.get_or_insert_with(|| Box::pin(sleep(SILENCE_MAX)));
        silence.as_mut().poll(cx).map(|()| status::UNFINISHED)
    }

    /// Counts received bytes in the metrics and for the client, and records them as progress.
    fn record_received(&mut self, bytes: usize) {
        self.worker.context.telemetry.metrics.received_bytes.inc_by(bytes as u64);
        self.connection.count_bytes(bytes);
        if let Some(silence) = &mut self.silence {
            silence.as_mut().reset(Instant::now() + SILENCE_MAX);
        }
        if let Some(message_memory) = &mut self.message_memory {
            message_memory.record_arrival(bytes);
        }
    }

    fn share(&self, kind: Held) -> Share {
        self.worker.context.admission.memory.share(kind, &self.connection.client.memory)
    }

    /// Returns whether the next message may hold `held` bytes now. If its grant is too small,
    /// requests the `expected` bytes of the whole message, and returns `false` if it has to wait
    /// for them.
    fn ensure_memory(&mut self, held: usize, expected: impl FnOnce(&Self) -> usize) -> bool {
        let granted =
            self.message_memory.as_ref().map_or(SHORT_BYTES, |message_memory| message_memory.len);
        // Callers without a user have their own limits, and must not make users wait.
        if held <= granted || self.call_memory.as_ref().is_some_and(|memory| memory.is_limited()) {
            return true;
        }
        // The earlier grant is freed before the larger one is requested.
        self.message_memory = None;
        let message_memory =
            RequestMemory::request(&self.share(Held::Requests), expected(self).max(held));
        let is_granted = !message_memory.is_waiting();
        self.message_memory = Some(message_memory);
        is_granted
    }

    /// Keeps a message charged for as long as a slice of it exists.
    fn attach(&mut self, message: Bytes) -> Bytes {
        if let Some(message_memory) = self.message_memory.take() {
            return message_memory.attach(message);
        }
        // A shorter message is covered by the call's fixed charge. A longer one has no grant only
        // if its caller has no user, and was then charged as it arrived.
        if !(INCLUDED_BYTES..=SHORT_BYTES).contains(&message.len()) {
            return message;
        }
        let mut share = self.share(Held::Calls);
        share.resize(message.len());
        share.attach(message)
    }

    fn charge(&self, bytes: Bytes) -> Result<Bytes, StaticStatus> {
        if let Some(memory) = &self.call_memory {
            memory.charge_received(bytes.len())?;
        }
        Ok(bytes)
    }

    /// Starts to read the frames of an HTTP/2 body in a separate task. Other sources are unchanged.
    fn start_read_ahead(self) -> Self {
        let share = self.share(Held::Streams);
        let source = match self.source {
            BodySource::Http2(stream) => BodySource::ReadAhead(Box::new(ReadAhead::start(
                stream,
                self.call_memory.clone(),
                share,
            ))),
            other => other,
        };
        Self { source, ..self }
    }

    /// Reads to the end, or until the client has sent nothing for too long, and keeps nothing.
    fn discard(mut self) {
        // There is no runtime when the member stops.
        let Ok(runtime) = Handle::try_current() else { return };
        self.silence = None;
        self.message_memory = None;
        let mut reading = poll_fn(move |cx| {
            let needs_bytes = true;
            while let Some(Ok(_unwanted)) = ready!(self.poll(cx, needs_bytes)) {}
            Poll::Ready(())
        });
        // A task is spawned only if the rest has not arrived yet.
        let mut now = Context::from_waker(Waker::noop());
        if Pin::new(&mut reading).poll(&mut now).is_pending() {
            runtime.spawn(reading);
        }
    }
}

/// The messages of a client's stream.
pub struct Messages<M> {
    body: RequestBody,
    rpc: &'static RpcMetrics,
    kind: PhantomData<fn() -> M>,
}

impl<M> Messages<M> {
    pub fn of(mut body: RequestBody, rpc: &'static RpcMetrics) -> Self {
        body.unread = body.unread.take().map(Unread::start_read_ahead);
        Self { body, rpc, kind: PhantomData }
    }
}

impl<M: FromWire> Stream for Messages<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(message) = ready!(self.body.poll_message(cx)) else { return Poll::Ready(None) };
        if message.is_ok() {
            self.rpc.received();
        }
        Poll::Ready(Some(message.and_then(M::from_wire)))
    }
}

/// What a handler takes: a decoded message, or its bytes.
pub trait FromWire: Sized {
    fn from_wire(bytes: Bytes) -> Result<Self, Status>;

    /// The call type, which selects the rate limits (`api/limits/rules.rs`); usually that of the
    /// RPC.
    fn call_type(_bytes: &Bytes, rpc: &RpcMetrics) -> usize {
        rpc.call_type
    }
}

impl<M: Message + Default> FromWire for M {
    fn from_wire(bytes: Bytes) -> Result<Self, Status> {
        M::decode(bytes).map_err(|error| {
            Status::internal(format!("grpc: error unmarshalling request: {error}"))
        })
    }
}

/// A transaction, which its handler checks before it decodes it.
pub struct EncodedTxn(pub Bytes);

impl FromWire for EncodedTxn {
    fn from_wire(bytes: Bytes) -> Result<Self, Status> {
        Ok(Self(bytes))
    }

    fn call_type(bytes: &Bytes, rpc: &RpcMetrics) -> usize {
        if only_reads(bytes) { READING_TXN } else { rpc.call_type }
    }
}

/// Whether both branches of an encoded transaction contain only ranges. It inspects the field tags,
/// so the transaction need not be decoded.
fn only_reads(txn: &[u8]) -> bool {
    /// `success` and `failure` of a `TxnRequest`.
    const BRANCHES: std::ops::RangeInclusive<u32> = 2..=3;
    /// `request_range` of a `RequestOp`.
    const RANGE: u32 = 1;
    fields(txn)
        .filter(|(tag, _)| BRANCHES.contains(tag))
        .all(|(_, operation)| fields(operation).all(|(tag, _)| tag == RANGE))
}
