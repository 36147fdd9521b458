//! Starts the gRPC call that corresponds to a request of the JSON gateway.

use std::future::pending;
use std::sync::Arc;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use super::answers::{Answers, Interruption};
use super::routes::Route;
use crate::api::auth::{FROM_GATEWAY, Remote};
use crate::api::grpc::counted::Started;
use crate::api::grpc::request_body::{BodySource, RequestBody};
use crate::api::limits::MemoryKind;
use crate::api::status;
use crate::api::telemetry::rpc_metrics::RpcMetrics;
use crate::api::wire::json::requests::JsonRequests;
use crate::api::worker::call::{TIMEOUT_HEADER, deadline};
use crate::api::worker::state::Worker;

/// The router's function that starts a call.
pub(in crate::api) type Start =
    fn(Arc<Worker>, Arc<Remote>, &'static RpcMetrics, Parts, RequestBody) -> Started;

/// One request of the gateway.
pub(in crate::api) struct Exchange {
    pub worker: Arc<Worker>,
    pub remote: Arc<Remote>,
    pub head: Parts,
    pub start: Start,
}

impl Exchange {
    /// Starts the call, and returns its responses once their headers are ready. If
    /// `joins_messages` is set, each message of a stream is sent as one piece where possible.
    pub(super) async fn call(
        self,
        route: &'static Route,
        source: BodySource,
        joins_messages: bool,
    ) -> Result<Answers, Status> {
        let Self { worker, remote, mut head, start } = self;
        let context = &worker.context;
        let rpc = context.telemetry.metrics.find(&route.grpc_path).ok_or_else(not_found)?;
        head.headers = metadata(&head.headers);
        // A gRPC client cancels its call at the deadline, but an HTTP client does not, so the
        // deadline is enforced here.
        let deadline = deadline(&head.headers);
        if let Some(timeout) = head.headers.get(&TIMEOUT_HEADER)
            && deadline.is_none()
        {
            let timeout = String::from_utf8_lossy(timeout.as_bytes());
            return Err(Status::invalid_argument(format!("invalid grpc-timeout: {timeout}")));
        }
        let limit = context.max_message_bytes();
        let requests = JsonRequests::new(route.method.request, limit, route.if_empty());
        let body = RequestBody::json(&worker, &remote.connection, source, requests);
        let interruption = route.is_stream().then(|| interruption(Arc::clone(&worker), deadline));
        let budget = Arc::clone(&context.admission.memory);
        let started = start(worker, remote, rpc, head, body);
        let memory = started
            .connection()
            .map(|connection| budget.share(MemoryKind::OutputBuffers, &connection.client.memory));
        let response = match deadline {
            Some(at) => timeout_at(at, started).await.map_err(|_late| status::DEADLINE_EXCEEDED)?,
            None => started.await,
        };
        match Status::from_header_map(response.headers()) {
            Some(refusal) => Err(refusal),
            None => {
                Ok(Answers::new(route, response.into_body(), interruption, memory, joins_messages))
            }
        }
    }
}

pub(super) fn not_found() -> Status {
    Status::not_found("Not Found")
}

/// Ends a stream when the member stops, or at the deadline.
fn interruption(worker: Arc<Worker>, deadline: Option<Instant>) -> Interruption {
    Box::pin(async move {
        let expiry = async {
            match deadline {
                Some(at) => sleep_until(at).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = worker.stopped() => status::STOPPED.into(),
            () = expiry => status::DEADLINE_EXCEEDED.into(),
        }
    })
}

/// Converts HTTP headers to gRPC metadata. Headers that are not listed here, including `Token`, are
/// dropped unless they have the prefix `Grpc-Metadata-`.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        let name: Option<HeaderName> = match name.as_str() {
            "authorization" | "grpc-timeout" | "traceparent" | "tracestate" => Some(name.clone()),
            other => other.strip_prefix("grpc-metadata-").and_then(|it| it.parse().ok()),
        };
        if let Some(name) = name {
            metadata.append(name, value.clone());
        }
    }
    // `Origin` means that a browser sent the request. A browser presents its client certificate on
    // behalf of any page, so this marker prevents the certificate from authenticating a user.
    // Only the presence of the marker matters, not its value.
    if headers.contains_key(header::ORIGIN) {
        metadata.insert(&FROM_GATEWAY, HeaderValue::from_static("*/*"));
    }
    metadata
}
