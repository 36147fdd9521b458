//! Protects the client port from the web pages that the operator has not listed, and applies etcd's
//! host whitelist.

use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use metastore_messages::web_pages::{self, Page};
use metastore_settings::{Allowed, HttpSettings};
use tonic::Status;
use tonic::body::Body;

use super::gateway::{self, ErrorForm};
use super::response::text;
use crate::api::worker::context::Context;

const FOREIGN_HOST: &str = "metastore: the Host header of the request is not allowed; use TLS, or \
    add the name to --host-whitelist (METASTORE_HOST_WHITELIST), which guards against DNS rebinding\n";
const FOREIGN_ORIGIN: &str =
    "metastore: the origin of the request is not allowed; add it to --cors (METASTORE_CORS)";
const REBOUND_HOST: &str = "metastore: a browser may not use this host name, because it may belong \
    to a foreign web page; use an IP address, localhost or TLS, or add http://NAME:PORT to --cors \
    (METASTORE_CORS)";

pub(super) enum Access {
    /// Contains the value for `Access-Control-Allow-Origin`, if the response gets that header.
    Granted(Option<HeaderValue>),
    Refused(Response<Body>),
}

/// Checks the host and the origin of a request. The whitelist does not apply with TLS, because a
/// browser would reject the certificate for a rebound name.
pub(super) fn check(settings: &HttpSettings, head: &Parts, has_tls: bool) -> Access {
    let HttpSettings { cors, host_whitelist, .. } = settings;
    let is_listed = || web_pages::host(head).is_some_and(|host| host_whitelist.has(host));
    let is_host_allowed = has_tls || *host_whitelist == Allowed::Any || is_listed();
    if !is_host_allowed {
        return Access::Refused(text(StatusCode::MISDIRECTED_REQUEST, FOREIGN_HOST));
    }
    if *cors == Allowed::Any {
        return Access::Granted(Some(HeaderValue::from_static("*")));
    }
    // The response to a preflight contains no data, and allows nothing without the CORS headers.
    if head.method != Method::OPTIONS
        && let Some(refusal) = refuse_page(settings, head, has_tls)
    {
        return Access::Refused(refusal);
    }
    let origin = head.headers.get(header::ORIGIN);
    Access::Granted(origin.filter(|it| it.to_str().is_ok_and(|text| cors.has(text))).cloned())
}

/// Returns the response to a request of a web page that is not allowed.
///
/// A browser sends some POST requests, and opens websockets, without a preflight. Omitting the CORS
/// headers would hide the response from the page, but the request would still be executed.
pub(super) fn refuse_page(
    settings: &HttpSettings,
    head: &Parts,
    has_tls: bool,
) -> Option<Response<Body>> {
    let reason = match web_pages::page(head, has_tls).filter(|page| !settings.allows(*page))? {
        Page::Origin(_) | Page::Unknown => FOREIGN_ORIGIN,
        Page::Host(_) => REBOUND_HOST,
    };
    Some(gateway::error(&Status::permission_denied(reason), ErrorForm::Body))
}

/// Whether a gRPC call comes from a web page that is not allowed. A program may use `origin` as a
/// key of its metadata, so that header alone does not count.
pub(in crate::api) fn is_call_of_foreign_page(context: &Context, head: &Parts) -> bool {
    head.headers.get(header::ORIGIN).is_some_and(|origin| {
        let origin = origin.to_str().unwrap_or_default();
        web_pages::has_browser_headers(head) && !context.settings().http.cors.has(origin)
    })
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
