//! Splits the body of a gRPC or JSON request into messages, in the order of their arrival.
//!
//! A request that stops in the middle of a message is refused after a timeout.
//!
//! The memory of a message is accounted for in one of three ways:
//!
//! * A message that is longer than `SHORT_BYTES` needs a *grant* (`RequestMemory`) from the
//!   member's budget before the rest of it is read. It may have to wait for the grant.
//! * A shorter message never waits. Up to `INCLUDED_BYTES` are covered by the fixed charge of its
//!   call ([`CallMemory`]), and a message between the two limits is charged once it is complete.
//! * An unauthenticated caller needs no grants. Its bytes are charged to its call as they arrive,
//!   and the call is refused if they exceed the budget for such callers.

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
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;

use super::call_memory::{CallMemory, INCLUDED_BYTES};
use super::from_wire::FromWire;
use super::read_ahead::ReadAhead;
use super::request_memory::RequestMemory;
use super::window::{Http2Body, Next};
use crate::api::limits::{
    Connection, MemoryKind, RECEIVE_BUFFER_BYTES, SMALL_MESSAGE_BYTES, Share,
};
use crate::api::status::{self, StaticStatus};
use crate::api::telemetry::rpc_metrics::RpcMetrics;
use crate::api::wire::framing::Framing;
use crate::api::wire::gzip;
use crate::api::wire::json::requests::JsonRequests;
use crate::api::worker::state::Worker;

/// A request of up to this length never waits for memory.
pub(super) const SHORT_BYTES: usize = 4 << 10;
/// The bytes that the kernel and the HTTP library buffer while an HTTP/1 or websocket request waits
/// for its grant. Only HTTP/2 can hold back a request by flow control.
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
    /// `None` once the body has ended, or if the rest of it will not be read.
    reader: Option<BodyReader>,
    /// A message that has arrived completely, but has not been granted its memory yet.
    awaiting_grant: Option<Box<SentMessage>>,
    /// The call takes exactly one message and cannot continue without it, so the timeout applies
    /// even before the first byte.
    is_single_message: bool,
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

/// Buffers the received bytes, and finds the ends of the messages in them.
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

/// Reads the bytes of a body, accounts for their memory, and enforces the timeouts.
struct BodyReader {
    worker: Arc<Worker>,
    connection: Arc<Connection>,
    source: BodySource,
    /// The timer for [`SILENCE_MAX`]. It runs while the call waits for more bytes.
    silence: Option<Pin<Box<Sleep>>>,
    /// The grant that the next message has requested or received, if the message is long.
    grant: Option<Box<RequestMemory>>,
    /// The charge of the call as a whole.
    call_memory: Option<Arc<CallMemory>>,
}

impl RequestBody {
    pub fn grpc(worker: &Arc<Worker>, connection: &Arc<Connection>, source: BodySource) -> Self {
        let framing = Framing::new(worker.context.max_message_bytes());
        Self::with_codec(worker, connection, source, Codec::Grpc(framing))
    }

    pub fn json(
        worker: &Arc<Worker>,
        connection: &Arc<Connection>,
        source: BodySource,
        requests: JsonRequests,
    ) -> Self {
        Self::with_codec(worker, connection, source, Codec::Json(requests))
    }

    fn with_codec(
        worker: &Arc<Worker>,
        connection: &Arc<Connection>,
        source: BodySource,
        codec: Codec,
    ) -> Self {
        let connection = Arc::clone(connection);
        let worker = Arc::clone(worker);
        let reader = BodyReader {
            worker,
            connection,
            source,
            silence: None,
            grant: None,
            call_memory: None,
        };
        Self {
            codec,
            reader: Some(reader),
            awaiting_grant: None,
            is_single_message: false,
            gzip_limit: None,
            has_to_yield: false,
        }
    }

    /// Attributes the bytes and the memory of the body to the client of `connection` from now on.
    pub fn set_connection(&mut self, connection: &Arc<Connection>) {
        if let Some(reader) = &mut self.reader
            && !Arc::ptr_eq(&reader.connection, connection)
        {
            reader.connection = Arc::clone(connection);
        }
    }

    /// Charges the bytes that arrive from now on to `memory`.
    pub fn set_call_memory(&mut self, memory: &Arc<CallMemory>) {
        if let Some(reader) = &mut self.reader {
            reader.call_memory = Some(Arc::clone(memory));
        }
    }

    /// Accepts compressed messages that expand to at most `limit` bytes.
    pub fn accept_gzip(&mut self, limit: usize) {
        self.gzip_limit = Some(u32::try_from(limit).unwrap_or(u32::MAX));
    }

    /// Drops the body without reading the rest, which would take memory.
    pub fn abandon(mut self) {
        self.reader = None;
    }

    /// Reads the single request message of a unary or server-streaming call.
    pub async fn only_message(mut self) -> Result<Bytes, Status> {
        self.is_single_message = true;
        let message = poll_fn(|cx| self.poll_message(cx)).await;
        message.unwrap_or_else(|| Err(Status::internal("Missing request message.")))
    }

    /// Reads until the next message is complete and has its memory. Returns `None` after the last
    /// message.
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if std::mem::take(&mut self.has_to_yield) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if let Err(refused) = ready!(self.poll_grant(cx)) {
                return Poll::Ready(Some(Err(self.refuse(refused))));
            }
            if let Some(message) = self.take_message()? {
                return Poll::Ready(Some(Ok(message)));
            }
            let Some(reader) = &mut self.reader else { return Poll::Ready(None) };
            if self.awaiting_grant.is_some() {
                // `take_message` has requested a grant for a complete message. Wait for it.
                continue;
            }

            // The message is incomplete. More of it is read only if its grant covers the buffer.
            let held = self.codec.held();
            let is_granted = reader.ensure_grant(held, |it| self.codec.memory_needed(it));
            if !is_granted {
                continue;
            }
            let needs_bytes = self.is_single_message || held > 0;
            let next = ready!(reader.poll(cx, needs_bytes));
            let Some(received) = next else {
                self.reader = None;
                return Poll::Ready(self.codec.finish().transpose());
            };
            match received.and_then(|bytes| reader.charge(bytes)) {
                Ok(bytes) => self.codec.push(&bytes),
                Err(refused) => return Poll::Ready(Some(Err(self.refuse(refused)))),
            }
        }
    }

    /// Waits until the next message has the grant that it has requested, if any. Meanwhile, the
    /// bytes that the client can still send are charged.
    fn poll_grant(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StaticStatus>> {
        while let Some(reader) = &mut self.reader
            && let Some(grant) = &mut reader.grant
        {
            // These bytes of the request are in memory, but not in the codec.
            let outside_codec = match (&self.awaiting_grant, &reader.source) {
                (Some(message), _) => message.bytes.len(),
                (None, BodySource::Http2(_) | BodySource::ReadAhead(_)) => 0,
                (None, BodySource::Http1(_) | BodySource::Websocket(_)) => {
                    SOCKET_BYTES.min(grant.len)
                }
            };
            if grant.poll_granted(cx, self.codec.held() + outside_codec)?.is_ready() {
                break;
            }
            // The client is not to blame for this wait, so the timeout for its silence is stopped.
            reader.silence = None;
            // While the request waits, read the bytes that its window still admits, so that they
            // are charged. The library would otherwise buffer them without a charge.
            let BodySource::Http2(body) = &mut reader.source else { return Poll::Pending };
            let Some(bytes) = ready!(body.poll_withholding(cx)?) else {
                // The body has ended. `poll_granted` has registered the waker.
                return Poll::Pending;
            };
            reader.record_received(bytes.len());
            self.codec.push(&bytes);
        }
        Poll::Ready(Ok(()))
    }

    /// Frees the memory of the request, logs the refusal, and returns the error for the client.
    fn refuse(&mut self, refusal: StaticStatus) -> Status {
        let Some(reader) = &mut self.reader else { return refusal.into() };
        reader.grant = None;
        if refusal != status::CANCELLED {
            reader.worker.context.telemetry.abuse.log(reader.connection.address, refusal.text);
        }
        // This converts only a refusal for lack of memory, and returns any other unchanged.
        let status = status::no_memory(&reader.connection.client, refusal);
        // If the call takes a single message, the rest of an HTTP/1 body is not read here. The
        // connection is closed instead, and its lingering close drains the socket sooner than the
        // HTTP library would.
        if self.is_single_message && matches!(reader.source, BodySource::Http1(_)) {
            self.reader = None;
        }
        status
    }

    /// Returns the next message, decompressed. Returns `None` if the message is incomplete, if it
    /// must wait in `awaiting_grant`, or if the body is no longer being read.
    fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        let accepts_gzip = self.gzip_limit.is_some();
        let taken = match self.awaiting_grant.take() {
            Some(message) => Some(*message),
            None => self.codec.take_message(accepts_gzip)?,
        };
        let Some(sent) = taken else { return Ok(None) };
        let Some(reader) = &mut self.reader else { return Ok(None) };
        reader.silence = None;
        let call_memory = reader.call_memory.as_deref();
        if let Some(call_memory) = call_memory {
            // An unauthenticated caller is charged in advance for the response to each message.
            call_memory.charge_queued_response()?;
        }

        let expanded = match self.gzip_limit {
            Some(limit) if sent.is_compressed => {
                Some(expand(&sent.bytes, limit as usize, call_memory)?)
            }
            _ => None,
        };
        let len = expanded.as_ref().unwrap_or(&sent.bytes).len();
        // The message is complete, so it needs no more than its length.
        let is_granted = reader.ensure_grant(len, |_| len);
        if !is_granted {
            // A compressed message waits as it was sent, and is expanded again.
            self.awaiting_grant = Some(Box::new(sent));
            return Ok(None);
        }
        self.has_to_yield = sent.is_compressed;
        Ok(Some(reader.attach(expanded.unwrap_or(sent.bytes))))
    }
}

/// Decompresses a message to at most `limit` bytes, or to the lower limit of an unauthenticated
/// caller.
fn expand(message: &[u8], limit: usize, memory: Option<&CallMemory>) -> Result<Bytes, Status> {
    let expanded = if let Some(memory) = memory
        && let Some(lower_limit) = memory.gzip_limit()
    {
        expand_unauthenticated(message, lower_limit, memory.refusal)?
    } else {
        gzip::expand(message, limit)?.ok_or_else(|| gzip::too_long(limit))?
    };
    if let Some(memory) = memory {
        memory.charge_received(expanded.len())?;
    }
    Ok(expanded)
}

/// Decompresses a message, or returns `refusal` if it exceeds `limit` before or after that.
fn expand_unauthenticated(
    message: &[u8],
    limit: usize,
    refusal: StaticStatus,
) -> Result<Bytes, Status> {
    if message.len() > limit {
        return Err(refusal.into());
    }
    gzip::expand(message, limit)?.ok_or_else(|| refusal.into())
}

impl Codec {
    /// The bytes that are buffered and have not been returned as a message.
    fn held(&self) -> usize {
        match self {
            Self::Grpc(framing) => framing.held(),
            Self::Json(requests) => requests.held(),
        }
    }

    /// The size of the grant to request for the incomplete message.
    fn memory_needed(&self, reader: &BodyReader) -> usize {
        match self {
            Self::Grpc(framing) => framing.announced_len(),
            Self::Json(requests) => reader.estimate_json_memory(requests.held()),
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        match self {
            Self::Grpc(framing) => framing.push(bytes),
            Self::Json(requests) => requests.push(bytes),
        }
    }

    fn take_message(&mut self, accepts_gzip: bool) -> Result<Option<SentMessage>, Status> {
        Ok(match self {
            Self::Grpc(framing) => framing
                .take_flagged(accepts_gzip)?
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
        if let Some(reader) = self.reader.take().filter(|reader| reader.source.has_unread()) {
            reader.discard();
        }
    }
}

impl BodyReader {
    /// The next bytes, or `None` at the end. `needs_bytes` says that the call cannot continue
    /// without them. It is then refused if it waits too long.
    fn poll(&mut self, cx: &mut Context<'_>, needs_bytes: bool) -> Poll<Next> {
        let polled = self.source.poll(cx);
        match &polled {
            Poll::Ready(Some(Ok(bytes))) => self.record_received(bytes.len()),
            Poll::Pending if needs_bytes => {
                self.widen_window();
                return self.poll_overdue(cx).map(|reason| Some(Err(reason)));
            }
            _ => {}
        }
        polled
    }

    /// Widens the HTTP/2 window once for each grant, so that the client can send the missing bytes.
    fn widen_window(&mut self) {
        if let Some(grant) = &mut self.grant
            && grant.widened.is_none()
            && let BodySource::Http2(body) = &self.source
        {
            grant.widened = Some(body.windows.widen(grant.len));
        }
    }

    /// Becomes ready with an error if the request has stalled while others need its memory, or
    /// after [`SILENCE_MAX`].
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<StaticStatus> {
        if let Some(grant) = &mut self.grant
            && grant.poll_stalled(cx).is_ready()
        {
            return Poll::Ready(status::REQUEST_STALLED);
        }
        let silence = self.silence.get_or_insert_with(|| Box::pin(sleep(SILENCE_MAX)));
        silence.as_mut().poll(cx).map(|()| status::REQUEST_UNFINISHED)
    }

    /// Counts received bytes in the metrics and for the client, and records them as progress.
    fn record_received(&mut self, bytes: usize) {
        self.worker.context.telemetry.metrics.received_bytes.inc_by(bytes as u64);
        self.connection.count_bytes(bytes);
        if let Some(silence) = &mut self.silence {
            silence.as_mut().reset(Instant::now() + SILENCE_MAX);
        }
        if let Some(grant) = &mut self.grant {
            grant.record_arrival(bytes);
        }
    }

    /// Estimates the memory for a JSON message whose buffer has `held` bytes so far. Unlike a gRPC
    /// message, it does not begin with its length.
    fn estimate_json_memory(&self, held: usize) -> usize {
        // base64 takes four bytes for three, and the buffer of JSON grows by doubling. Together
        // that is a factor of 8/3, which is rounded up.
        let memory_max = 3 * self.worker.context.max_message_bytes();
        let remaining_bytes = match &self.source {
            BodySource::Http1(incoming) => incoming.size_hint().exact(),
            _ => None,
        };
        match remaining_bytes.and_then(|bytes| usize::try_from(bytes).ok()) {
            // The length of the body is known, and the buffer may grow to twice that length.
            Some(remaining) => memory_max.min(remaining.saturating_add(held).saturating_mul(2)),
            // Try a small grant first, which may use the budget's reserve for small messages.
            None if held <= SMALL_MESSAGE_BYTES => SMALL_MESSAGE_BYTES,
            None => memory_max,
        }
    }

    fn share(&self, kind: MemoryKind) -> Share {
        self.worker.context.admission.memory.share(kind, &self.connection.client.memory)
    }

    /// Returns whether the next message may hold `held` bytes now. If its grant is too small,
    /// requests the `expected` bytes of the whole message, and returns `false` if it has to wait
    /// for them.
    fn ensure_grant(&mut self, held: usize, expected: impl FnOnce(&Self) -> usize) -> bool {
        let granted = self.grant.as_ref().map_or(SHORT_BYTES, |grant| grant.len);
        // Unauthenticated callers have their own budget, and must not make users wait.
        let is_unauthenticated = || self.call_memory.as_ref().is_some_and(|it| it.is_limited());
        if held <= granted || is_unauthenticated() {
            return true;
        }
        // The earlier grant is freed before the larger one is requested.
        self.grant = None;
        let grant =
            RequestMemory::request(&self.share(MemoryKind::Requests), expected(self).max(held));
        let is_granted = !grant.is_waiting();
        self.grant = Some(grant);
        is_granted
    }

    /// Keeps a message charged for as long as a slice of it exists.
    fn attach(&mut self, message: Bytes) -> Bytes {
        if let Some(grant) = self.grant.take() {
            return grant.attach(message);
        }
        let is_covered_by_call = message.len() < INCLUDED_BYTES;
        // A long message lacks a grant only if its caller is unauthenticated.
        let was_charged_on_arrival = message.len() > SHORT_BYTES;
        if is_covered_by_call || was_charged_on_arrival {
            return message;
        }
        let mut share = self.share(MemoryKind::Calls);
        share.resize(message.len());
        share.attach(message)
    }

    /// Charges received bytes to the call if its caller is unauthenticated, and passes them on.
    fn charge(&self, bytes: Bytes) -> Result<Bytes, StaticStatus> {
        if let Some(memory) = &self.call_memory {
            memory.charge_received(bytes.len())?;
        }
        Ok(bytes)
    }

    /// Starts to read the frames of an HTTP/2 body in a separate task. Other sources are unchanged.
    fn start_read_ahead(self) -> Self {
        let share = self.share(MemoryKind::Streams);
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
        self.grant = None;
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
        body.reader = body.reader.take().map(BodyReader::start_read_ahead);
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
