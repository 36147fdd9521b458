//! The responses of plain HTTP.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use serde_json::Value;
use tonic::body::Body;

pub(super) fn text(code: StatusCode, body: impl Into<String>) -> Response<Body> {
    respond(code, "text/plain; charset=utf-8", Body::new(Full::new(Bytes::from(body.into()))))
}

pub(super) fn not_found() -> Response<Body> {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

pub(super) fn json(code: StatusCode, body: &Value) -> Response<Body> {
    json_bytes(code, body.to_string().into())
}

pub(super) fn json_bytes(code: StatusCode, body: Bytes) -> Response<Body> {
    json_body(code, Body::new(Full::new(body)))
}

pub(super) fn json_body(code: StatusCode, body: Body) -> Response<Body> {
    respond(code, "application/json", body)
}

/// The value of `Retry-After`: whole seconds, at least one.
pub(super) fn retry_after(wait: Duration) -> HeaderValue {
    u64::try_from(wait.as_millis().div_ceil(1000).max(1)).unwrap_or(u64::MAX).into()
}

fn respond(code: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
