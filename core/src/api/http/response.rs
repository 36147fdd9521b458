//! Builds the text and JSON responses of the plain HTTP endpoints.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use serde_json::Value;
use time::OffsetDateTime;
use tonic::body::Body;

pub(super) fn text(code: StatusCode, body: impl Into<String>) -> Response<Body> {
    text_bytes(code, Bytes::from(body.into()))
}

pub(super) fn text_bytes(code: StatusCode, body: Bytes) -> Response<Body> {
    respond(code, "text/plain; charset=utf-8", Body::new(Full::new(body)))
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

/// Adds the `Date` header. The HTTP/2 server does not add it by itself, because gRPC responses do
/// not need it.
pub(in crate::api) fn dated(mut response: Response<Body>) -> Response<Body> {
    if let Ok(date) = HeaderValue::try_from(date(OffsetDateTime::now_utc())) {
        response.headers_mut().insert(header::DATE, date);
    }
    response
}

fn date(at: OffsetDateTime) -> String {
    let weekday = at.weekday();
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second) = at.to_hms();
    format!("{weekday:.3}, {day:02} {month:.3} {year} {hour:02}:{minute:02}:{second:02} GMT")
}

fn respond(code: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_has_the_form_of_http() {
        let at = OffsetDateTime::from_unix_timestamp(1_000_000_000).unwrap();
        assert_eq!(date(at), "Sun, 09 Sep 2001 01:46:40 GMT");
    }
}
