//! Converts gRPC errors to HTTP statuses and JSON. The JSON has the keys of etcd 3.7, and also the
//! keys of etcd 3.5, which clients still read.

use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use serde_json::Value;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::api::http::response::{json_bytes, retry_after};
use crate::api::wire::json::requests::INVALID_JSON;

/// The position of an error in the response, which determines its JSON keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum ErrorForm {
    /// The error is the whole body, as for a unary call.
    Body,
    /// The error is the last line of a stream.
    LastLine,
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // nginx's "client closed request".
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}

/// Returns the error as JSON. As the last line of a stream, it is wrapped in `{"error": ...}`.
pub(super) fn json(status: &Status, form: ErrorForm) -> String {
    let code = status.code() as i32;
    let message = Value::from(status.message());
    if form == ErrorForm::Body {
        return format!(r#"{{"code":{code},"message":{message},"error":{message}}}"#);
    }
    let http = http_status(status.code());
    let number = http.as_u16();
    let text = http.canonical_reason().unwrap_or_default();
    let keys_of_3_5 = format!(r#""grpc_code":{code},"http_code":{number},"http_status":"{text}""#);
    format!("{{\"error\":{{\"code\":{code},\"message\":{message},{keys_of_3_5}}}}}\n")
}

/// Builds the HTTP response for an error. The error's metadata becomes `Grpc-Metadata-` headers.
pub(in crate::api) fn response(status: &Status, form: ErrorForm) -> Response<Body> {
    let mut response = json_bytes(http_status(status.code()), json(status, form).into());
    let headers = response.headers_mut();
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_bytes(status.message().as_bytes())
    {
        headers.insert(header::WWW_AUTHENTICATE, message);
    }
    let metadata = status.metadata().clone().into_headers();
    let pushback = metadata.get("grpc-retry-pushback-ms");
    if let Some(millis) = pushback.and_then(|it| it.to_str().ok()?.parse().ok()) {
        headers.insert(header::RETRY_AFTER, retry_after(std::time::Duration::from_millis(millis)));
    }
    for (name, value) in &metadata {
        // `INVALID_JSON` is an internal marker, which selects the form of the error.
        if name == header::CONTENT_TYPE || name == INVALID_JSON {
            continue;
        }
        if let Ok(name) = HeaderName::try_from(format!("grpc-metadata-{name}")) {
            headers.append(name, value.clone());
        }
    }
    response
}
