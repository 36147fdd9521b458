//! Protects the client port from requests of foreign web pages, with the host whitelist (against
//! DNS rebinding) and with CORS.

use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use metastore_settings::{Allowed, HttpSettings};
use tonic::Status;
use tonic::body::Body;

use super::gateway::{self, ErrorForm};
use super::response::text;

const FOREIGN_HOST: &str = "metastore: the Host header of the request is not allowed; use TLS, or \
    add the name to --host-whitelist (METASTORE_HOST_WHITELIST), which guards against DNS rebinding\n";
const FOREIGN_ORIGIN: &str =
    "metastore: the origin of the request is not allowed; add it to --cors (METASTORE_CORS)";

pub(super) enum Access {
    /// Contains the value for `Access-Control-Allow-Origin`, if the response gets that header.
    Granted(Option<HeaderValue>),
    Refused(Response<Body>),
}

/// Checks the host and the origin of a request. The whitelist does not apply with TLS, because a
/// browser would reject the certificate for a rebound name.
pub(super) fn check(settings: &HttpSettings, head: &Parts, has_tls: bool) -> Access {
    let HttpSettings { cors, host_whitelist, .. } = settings;
    let is_listed = || host(head).is_some_and(|host| host_whitelist.has(host));
    let is_host_allowed = has_tls || *host_whitelist == Allowed::Any || is_listed();
    if !is_host_allowed {
        return Access::Refused(text(StatusCode::MISDIRECTED_REQUEST, FOREIGN_HOST));
    }
    if *cors == Allowed::Any {
        return Access::Granted(Some(HeaderValue::from_static("*")));
    }
    match head.headers.get(header::ORIGIN) {
        Some(origin) if origin.to_str().is_ok_and(|it| cors.has(it)) => {
            Access::Granted(Some(origin.clone()))
        }
        // A request from a foreign origin is refused, because a browser sends some POST requests,
        // and opens websockets, without a preflight. Omitting the CORS headers would hide the
        // response from the page, but the request would still be executed.
        Some(_) if head.method != Method::OPTIONS => {
            let refusal = Status::permission_denied(FOREIGN_ORIGIN);
            Access::Refused(gateway::error(&refusal, ErrorForm::Body))
        }
        _ => Access::Granted(None),
    }
}

/// Adds the CORS headers to a response.
pub(super) fn allow_origin(headers: &mut HeaderMap, origin: HeaderValue) {
    if origin != "*" {
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    let allowed = HeaderValue::from_static("accept, content-type, authorization");
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
}

/// The name or address that the request is for, without port and brackets.
fn host(head: &Parts) -> Option<&str> {
    let authority = head.uri.host().or_else(|| head.headers.get(header::HOST)?.to_str().ok())?;
    match authority.strip_prefix('[') {
        Some(address) => address.split(']').next(),
        None => authority.split(':').next(),
    }
}
