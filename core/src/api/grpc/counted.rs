//! Counts each call in the metrics, the traces and its client's usage. A call counts as started
//! when its headers have arrived, and as handled after the last byte of its response.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::{Frame, SizeHint};
use metastore_messages::rpcs::Kind;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use super::call_memory::CallMemory;
use crate::api::limits::Connection;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::api::telemetry::traces;
use crate::api::worker::call::Call;
use crate::api::worker::state::Worker;

/// A call that is cancelled within this time before its deadline counts as `DeadlineExceeded`. The
/// client's timer expires before the server's, because it started before the request arrived.
const DEADLINE_MARGIN: Duration = Duration::from_millis(20);

/// A call that has started. It counts as handled when this is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    worker: Arc<Worker>,
    record: Arc<CallRecord>,
    /// The start of the call, if its duration is measured.
    since: Option<Instant>,
    /// The status of the response. It stays `Cancelled` if the client gives up before the end.
    code: Code,
}

impl Counted {
    pub(crate) fn start(call: &Call) -> Self {
        let worker = Arc::clone(&call.worker);
        let record = Arc::clone(&call.record);
        let since = record.rpc.record_start(&call.metadata.headers);
        record.connection.call_started();
        // A *finite* call ends without a further message from its client. A shutdown waits for it.
        if record.rpc.definition.is_finite() {
            worker.finite_calls.fetch_add(1, Ordering::Relaxed);
        }
        Self { worker, record, since, code: Code::Cancelled }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let code = match self.code {
            Code::Cancelled => code_of_cancellation(self.record.deadline),
            code => code,
        };
        let Self { worker, record, .. } = self;
        match code {
            Code::Cancelled | Code::DeadlineExceeded => record.abandon(),
            // For a stream, the stage `Answered` ends with the last byte.
            _ if record.rpc.definition.kind != Kind::Unary => record.pass(Stage::Answered),
            _ => {}
        }
        record.rpc.record_end(code, self.since);
        traces::log(record, code);
        record.connection.call_ended();
        if record.rpc.definition.is_finite() {
            worker.finite_calls.fetch_sub(1, Ordering::Relaxed);
            worker.context.record_call_end(record, code);
        } else {
            worker.context.telemetry.traces.long_call_ended(record, code);
        }
    }
}

/// The code of a call that its client has cancelled, as etcd counts it.
fn code_of_cancellation(deadline: Option<Instant>) -> Code {
    let is_late = deadline.is_some_and(|deadline| Instant::now() + DEADLINE_MARGIN >= deadline);
    if is_late { Code::DeadlineExceeded } else { Code::Cancelled }
}

/// A handler's future, boxed so that a call takes only the memory of its own RPC. Unboxed, the
/// future of the router would be as large as the largest RPC's, and the HTTP library moves it
/// several times.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// A started call. As a future, it yields the response once the headers are ready.
pub(crate) struct Started {
    pub response: ResponseFuture,
    /// `None` for a plain HTTP request, and for a call that has failed before it could be counted.
    pub call: Option<Counted>,
    pub memory: Option<Arc<CallMemory>>,
}

impl Started {
    /// The connection to whose client the call is charged.
    pub(crate) fn connection(&self) -> Option<&Connection> {
        self.call.as_ref().map(|call| &*call.record.connection)
    }
}

impl Future for Started {
    type Output = Response<CountedBody>;

    /// A response that has its status in the headers, and no body, ends the call here. Any other
    /// response ends the call with its last frame.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(self.response.as_mut().poll(cx));
        let code = grpc_status(response.headers());
        let call = self.call.take();
        let memory = self.memory.take();
        let mut response = response.map(|body| CountedBody { body, call, memory });
        response.body_mut().end_if_status(code);
        Poll::Ready(response)
    }
}

/// Reads the gRPC status from trailers, or from the headers of a response without a body.
fn grpc_status(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// The body of a response, with the call that ends with it.
#[derive(Debug, Default)]
pub struct CountedBody {
    body: Body,
    call: Option<Counted>,
    memory: Option<Arc<CallMemory>>,
}

impl CountedBody {
    /// Ends the call if `code` is present.
    fn end_if_status(&mut self, code: Option<Code>) {
        if let Some(code) = code
            && let Some(mut call) = self.call.take()
        {
            call.code = code;
            // Dropping the call counts it as handled.
            drop(call);
        }
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                self.end_if_status(frame.trailers_ref().and_then(grpc_status));
            }
            Poll::Ready(Some(Err(status))) => self.end_if_status(Some(status.code())),
            Poll::Ready(None) | Poll::Pending => {}
        }
        match &self.memory {
            Some(memory) => {
                polled.map_ok(|frame| frame.map_data(|bytes| memory.charge_until_sent(bytes)))
            }
            None => polled,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_that_is_cancelled_at_its_deadline_has_exceeded_it() {
        let deadline = Instant::now() + Duration::from_secs(1);
        assert_eq!(code_of_cancellation(None), Code::Cancelled);
        assert_eq!(code_of_cancellation(Some(deadline)), Code::Cancelled);
        tokio::time::advance(Duration::from_millis(999)).await;
        assert_eq!(code_of_cancellation(Some(deadline)), Code::DeadlineExceeded);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(code_of_cancellation(Some(deadline)), Code::DeadlineExceeded);
    }
}
