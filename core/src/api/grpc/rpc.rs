//! Runs the three kinds of gRPC call: unary, server-streaming and bidirectional. Each function
//! decodes the client's messages, calls the handler and sends its responses.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, Response, header};
use metastore_messages::rpcs::{AUTH, CLUSTER};
use tonic::Status;
use tonic::body::Body;

use super::from_wire::FromWire;
use super::request_body::{Messages, RequestBody, SHORT_BYTES};
use crate::api::limits::{Admission, AdmissionRequest};
use crate::api::status;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::api::wire::response::EncodedResponse;
use crate::api::wire::response_body::{ResponseBody, ResponseStream, StreamBody};
use crate::api::worker::call::Call;
use crate::clock;

/// Serves a call with one request and one response. It is not an `async fn`, because that future
/// would contain a second copy of the arguments.
pub fn unary<M, F, W>(
    call: Call,
    body: RequestBody,
    handler: F,
) -> impl Future<Output = Response<Body>>
where
    M: FromWire,
    F: Fn(Call, M) -> W + Send,
    W: Future<Output = Result<EncodedResponse, Status>> + Send + 'static,
{
    let record = Arc::clone(&call.record);
    let handling = async move {
        let (message, admission, _charged_bytes) = admit_request(&call, body).await?;
        Ok::<_, Status>((handler(call, message).await?, admission))
    };
    handling.map(move |handled| {
        let body = handled.and_then(|(response, admission)| {
            count_sent(&record, &admission, 1, response.len());
            ResponseBody::of(response)
        });
        record.pass(Stage::Answered);
        body.map_or_else(Status::into_http, |body| grpc_response(Body::new(body)))
    })
}

/// Serves a call with one request and a stream of responses.
pub async fn server_stream<M, F, W>(call: Call, body: RequestBody, handler: F) -> Response<Body>
where
    M: FromWire,
    F: Fn(Call, M) -> W + Send,
    W: Future<Output = Result<ResponseStream, Status>> + Send + 'static,
{
    let record = Arc::clone(&call.record);
    let responding = async {
        let (message, admission, _) = admit_request(&call, body).await?;
        let responses = handler(call, message).await?;
        let count = move |messages, bytes| count_sent(&record, &admission, messages, bytes);
        Ok(StreamBody::new(responses, Box::new(count)))
    };
    responding.await.map_or_else(Status::into_http, |body| grpc_response(Body::new(body)))
}

/// Serves a call with a stream of requests and a stream of responses.
pub async fn bidirectional<M, F, W>(call: Call, body: RequestBody, handler: F) -> Response<Body>
where
    M: FromWire,
    F: Fn(Call, Messages<M>) -> W + Send,
    W: Future<Output = Result<ResponseStream, Status>> + Send + 'static,
{
    let record = Arc::clone(&call.record);
    let responding = async {
        call.authorize_rpc().await?;
        let rpc = call.record.rpc;
        let responses = handler(call, Messages::of(body, rpc)).await?;
        // Rate limits must not slow down a watch or keep-alive stream, so its bytes are not
        // charged.
        let admission = Admission::default();
        let count = move |messages, bytes| count_sent(&record, &admission, messages, bytes);
        Ok(StreamBody::new(responses, Box::new(count)))
    };
    responding.await.map_or_else(Status::into_http, |body| grpc_response(Body::new(body)))
}

/// Counts messages that go out: in the metrics, for the client, and against its limits.
fn count_sent(record: &CallRecord, admission: &Admission, messages: usize, bytes: usize) {
    record.rpc.sent(messages, bytes);
    record.connection.count_bytes(bytes);
    record.response_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    admission.charge_response(&record.connection.client, bytes);
}

/// Builds a gRPC response around `body`.
fn grpc_response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    // The default capacity would allocate 600 bytes for this single header.
    *response.headers_mut() = HeaderMap::with_capacity(1);
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Reads the request, waits for the rate limits, and checks the right to call the RPC. Only then is
/// the request decoded, because a decoded message takes more memory.
///
/// The memory charge is attached to the encoded bytes. The messages of the Auth and Cluster
/// services copy their fields instead of referring to those bytes. For a long request of these
/// services, the bytes are therefore returned too, and the request stays charged while the caller
/// keeps them.
async fn admit_request<M: FromWire>(
    call: &Call,
    body: RequestBody,
) -> Result<(M, Admission, Option<Bytes>), Status> {
    let bytes = body.only_message().await?;
    let record = &call.record;
    let received_us = clock::monotonic_us();
    record.pass_at(Stage::Received, received_us);
    record.rpc.received();
    record.request_bytes.store(bytes.len() as u64, Ordering::Relaxed);
    let connection = &*record.connection;
    let request =
        AdmissionRequest { connection, bytes: bytes.len(), deadline: record.deadline, received_us };
    let call_type = || M::call_type(&bytes, record.rpc);
    let rates = &call.worker.context.admission.rates;
    let admission = rates.admit(request, call_type, || record.pass(Stage::Admitted)).await;
    let admission = admission.map_err(status::too_many)?;
    call.authorize_rpc().await?;
    let has_copies =
        bytes.len() > SHORT_BYTES && matches!(record.rpc.definition.service, AUTH | CLUSTER);
    let kept = has_copies.then(|| bytes.clone());
    Ok((M::from_wire(bytes)?, admission, kept))
}
