//! The body of a request, of gRPC or of the JSON gateway: its messages, in the order in which they
//! arrive.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as Task, Poll, Waker, ready};

use bytes::Bytes;
use futures_util::Stream;
use h2::RecvStream;
use http_body::Body;
use hyper::body::Incoming;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tonic::Status;

use super::call_memory::CallMemory;
use super::read_ahead::{Next, ReadAhead, poll_data};
use crate::api::limits::{Connection, READING_TXN};
use crate::api::status::{self, StaticStatus};
use crate::api::telemetry::rpc_metrics::RpcMetrics;
use crate::api::wire::fields::fields;
use crate::api::wire::framing::Framing;
use crate::api::wire::gzip;
use crate::api::wire::json::requests::JsonRequests;
use crate::api::wire::partial_requests::Permit;
use crate::api::worker::state::Worker;

/// A call may be answered before all of its body has arrived. The rest is then read and thrown
/// away: frames for a stream that the server has forgotten count as misuse in HTTP/2, and after a
/// thousand of them the connection would be closed, with all other calls on it.
pub struct RequestBody {
    codec: Codec,
    /// `None` at the end of the body.
    rest: Option<Rest>,
    /// The call cannot continue without another message.
    is_due: bool,
    /// The longest expanded message, if the client may compress its messages.
    gzip_limit: Option<u32>,
    /// A message was expanded. Other tasks run before the next one is.
    has_to_yield: bool,
}

enum Codec {
    Grpc(Framing),
    Json(JsonRequests),
}

/// Where the bytes of a body come from.
pub enum BodySource {
    Http1(Incoming),
    Http2(RecvStream),
    /// A stream of messages over HTTP/2.
    ReadAhead(Box<ReadAhead>),
    /// The data of its frames.
    Websocket(mpsc::Receiver<Bytes>),
}

/// The part of the body that has not arrived yet.
struct Rest {
    worker: Arc<Worker>,
    connection: Arc<Connection>,
    source: BodySource,
    /// Taken while the call waits for more bytes.
    permit: Option<Permit>,
    memory: Option<Arc<CallMemory>>,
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
        let rest = Rest { worker, connection, source, permit: None, memory: None };
        Self { codec, rest: Some(rest), is_due: false, gzip_limit: None, has_to_yield: false }
    }

    /// Counts the bytes for the client of `connection`.
    pub fn charge_to(&mut self, connection: &Arc<Connection>) {
        if let Some(rest) = self.rest.as_mut().filter(|it| !Arc::ptr_eq(&it.connection, connection))
        {
            rest.connection = Arc::clone(connection);
        }
    }

    /// Charges what the body holds to `memory`.
    pub fn count_in(&mut self, memory: &Arc<CallMemory>) {
        if let Some(rest) = &mut self.rest {
            rest.memory = Some(Arc::clone(memory));
        }
    }

    /// Accepts compressed messages that expand to at most `limit` bytes.
    pub fn accept_gzip(&mut self, limit: usize) {
        self.gzip_limit = Some(u32::try_from(limit).unwrap_or(u32::MAX));
    }

    /// Drops the body without reading the rest, which would take memory.
    pub fn abandon(mut self) {
        self.rest = None;
    }

    /// The message of a call that has one.
    pub async fn only_message(mut self) -> Result<Bytes, Status> {
        self.is_due = true;
        let message = poll_fn(|cx| self.poll_message(cx)).await;
        message.unwrap_or_else(|| Err(Status::internal("Missing request message.")))
    }

    fn poll_message(&mut self, cx: &mut Task<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if std::mem::take(&mut self.has_to_yield) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if let Some(message) = self.take_message()? {
                return Poll::Ready(Some(Ok(message)));
            }
            let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
            let held = self.codec.held();
            let next = ready!(rest.poll(cx, (self.is_due || held > 0).then_some(held)));
            match next.map(|bytes| rest.charged(bytes?)) {
                Some(Ok(bytes)) => self.codec.push(&bytes),
                Some(Err(refused)) => {
                    if refused != status::CANCELLED {
                        let abuse = &rest.worker.context.telemetry.abuse;
                        abuse.log(rest.connection.address, refused.text);
                    }
                    return Poll::Ready(Some(Err(refused.into())));
                }
                None => {
                    self.rest = None;
                    return Poll::Ready(self.codec.finish().transpose());
                }
            }
        }
    }

    fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        let taken = self.codec.take_message(self.gzip_limit.is_some())?;
        let Some((message, is_compressed)) = taken else { return Ok(None) };
        let memory = self.rest.as_mut().and_then(|rest| {
            rest.permit = None;
            rest.memory.as_deref()
        });
        memory.map_or(Ok(()), CallMemory::received_message)?;
        let Some(limit) = self.gzip_limit.filter(|_| is_compressed) else {
            return Ok(Some(message));
        };
        self.has_to_yield = true;
        expand(&message, limit as usize, memory).map(Some)
    }
}

fn expand(message: &[u8], limit: usize, memory: Option<&CallMemory>) -> Result<Bytes, Status> {
    let expanded = match memory.and_then(|it| Some((it.gzip_limit()?, it.refusal))) {
        Some((lower, refusal)) if message.len() > lower => return Err(refusal.into()),
        Some((lower, refusal)) => gzip::expand(message, lower)?.ok_or(refusal)?,
        None => gzip::expand(message, limit)?.ok_or_else(|| gzip::too_long(limit))?,
    };
    memory.map_or(Ok(()), |memory| memory.expanded(expanded.len()))?;
    Ok(expanded)
}

impl Codec {
    fn held(&self) -> usize {
        match self {
            Self::Grpc(framing) => framing.held(),
            Self::Json(requests) => requests.held(),
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        match self {
            Self::Grpc(framing) => framing.push(bytes),
            Self::Json(requests) => requests.push(bytes),
        }
    }

    /// The next message, and whether it is compressed.
    fn take_message(&mut self, has_encoding: bool) -> Result<Option<(Bytes, bool)>, Status> {
        match self {
            Self::Grpc(framing) => framing.take_flagged(has_encoding),
            Self::Json(requests) => Ok(requests.take_message()?.map(|message| (message, false))),
        }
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
    fn poll(&mut self, cx: &mut Task<'_>) -> Poll<Next> {
        match self {
            Self::Http2(stream) => poll_data(stream, cx).map_ok(|bytes| {
                // Fails only if the stream is closed, and then its window is free.
                drop(stream.flow_control().release_capacity(bytes.len()));
                bytes
            }),
            Self::ReadAhead(stream) => stream.poll(cx),
            Self::Http1(incoming) => Pin::new(incoming).poll_frame(cx).map(|frame| match frame? {
                // Nothing follows trailers.
                Ok(frame) => frame.into_data().ok().map(Ok),
                Err(_broken) => Some(Err(status::CANCELLED)),
            }),
            Self::Websocket(data) => data.poll_recv(cx).map(|bytes| bytes.map(Ok)),
        }
    }

    /// A websocket drops the data for a call that has ended by itself.
    fn has_unread(&self) -> bool {
        match self {
            Self::Http1(incoming) => !incoming.is_end_stream(),
            Self::Http2(stream) => !stream.is_end_stream(),
            Self::ReadAhead(stream) => !stream.has_ended(),
            Self::Websocket(_) => false,
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take().filter(|rest| rest.source.has_unread()) {
            rest.discard();
        }
    }
}

impl Rest {
    /// The next bytes, or `None` at the end. `due` is the number of bytes that the call holds while
    /// it waits for more; `None` if it can continue without them. A call that waits too long is
    /// refused.
    fn poll(&mut self, cx: &mut Task<'_>, due: Option<usize>) -> Poll<Next> {
        let Poll::Ready(next) = self.source.poll(cx) else {
            let Some(held) = due else { return Poll::Pending };
            let context = &self.worker.context;
            let permit = self.permit.get_or_insert_with(|| {
                let requests = if self.memory.as_ref().is_some_and(|it| it.is_limited()) {
                    &context.admission.unauthenticated_requests
                } else {
                    &context.admission.partial_requests
                };
                requests.permit(context.max_message_bytes())
            });
            return permit.poll_refused(held, cx).map(|reason| Some(Err(reason)));
        };
        let Some(Ok(bytes)) = next else { return Poll::Ready(next) };
        self.worker.context.telemetry.metrics.received_bytes.inc_by(bytes.len() as u64);
        self.connection.carried(bytes.len());
        if let Some(permit) = &mut self.permit {
            permit.renew();
        }
        Poll::Ready(Some(Ok(bytes)))
    }

    fn charged(&self, bytes: Bytes) -> Result<Bytes, StaticStatus> {
        self.memory.as_ref().map_or(Ok(()), |memory| memory.received(bytes.len())).map(|()| bytes)
    }

    fn reading_ahead(self) -> Self {
        let source = match self.source {
            BodySource::Http2(stream) => {
                BodySource::ReadAhead(Box::new(ReadAhead::start(stream, self.memory.clone())))
            }
            other => other,
        };
        Self { source, ..self }
    }

    /// Reads to the end, or until the client has sent nothing for too long, and keeps nothing.
    fn discard(mut self) {
        // There is no runtime when the member stops.
        let Ok(runtime) = Handle::try_current() else { return };
        self.permit = None;
        let mut reading = poll_fn(move |cx| {
            while let Some(Ok(_unwanted)) = ready!(self.poll(cx, Some(0))) {}
            Poll::Ready(())
        });
        let mut now = Task::from_waker(Waker::noop());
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
        body.rest = body.rest.take().map(Rest::reading_ahead);
        Self { body, rpc, kind: PhantomData }
    }
}

impl<M: FromWire> Stream for Messages<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Task<'_>) -> Poll<Option<Self::Item>> {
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

/// Whether an encoded transaction has only ranges. Its bytes tell that before it is decoded.
fn only_reads(txn: &[u8]) -> bool {
    /// `success` and `failure` of a `TxnRequest`.
    const BRANCHES: std::ops::RangeInclusive<u32> = 2..=3;
    /// `request_range` of a `RequestOp`.
    const RANGE: u32 = 1;
    fields(txn)
        .filter(|(tag, _)| BRANCHES.contains(tag))
        .all(|(_, operation)| fields(operation).all(|(tag, _)| tag == RANGE))
}
