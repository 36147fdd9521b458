//! The HTTP endpoints. All responses come from memory; no handler waits.
//!
//! | path | response |
//! |---|---|
//! | `/health` | one JSON object with all parts; 503 when a check fails |
//! | `/readiness`, `/readyz` | whether clients should be sent to the member |
//! | `/liveness`, `/livez` | 503 only when a restart of core would help |
//! | `/startup` | whether core has opened its store |
//! | `/sidecar/livez` | whether the sidecar itself answers |
//! | `/version` | JSON with the versions of both processes |
//! | `/metrics` | the metrics of the sidecar and of core |
//! | `/`, `/report.json`, `/configuration` | for people; see `page` |
//!
//! All take GET and HEAD, and `/metrics` any method. `/metrics` and the paths for people answer
//! with 429 if a client asks too often (`guard.rs`). All answer a foreign web page with 403
//! (`web_pages.rs`).

use axum::Router;
use axum::extract::Request;
use axum::http::header::{ALLOW, CACHE_CONTROL, LOCATION, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use metastore_messages::web;

use crate::server::guard::Guard;
use crate::server::state::AppState;
use crate::server::{page, probes, web_pages};

// These limits are about four times what a probe needs to exclude all checks. Thousands of
// parameters would keep the sidecar's only thread busy.
/// The maximum length in bytes of a request's *target*, which is its path and query.
pub(crate) const TARGET_MAX: usize = 2 << 10;
/// The maximum number of parameters in a query.
pub(crate) const PARAMETERS_MAX: usize = 64;

pub fn router(state: AppState, guard: &Guard) -> Router {
    let reports = page::routes().merge(probes::metrics_route());
    let refuse_pages = from_fn_with_state(state.clone(), web_pages::refuse_foreign);
    let guarded = guard.protect(reports);
    probes::routes()
        .merge(guarded)
        .layer(refuse_pages)
        .fallback(redirect_or_not_found)
        .layer(from_fn(refuse_long_target))
        .layer(map_response(add_headers))
        .with_state(state)
}

/// Answers 404, except that a path with `//`, `.` or `..` is redirected to its normal form, as in
/// etcd.
async fn redirect_or_not_found(uri: Uri) -> Response {
    let Some(path) = web::clean_path(uri.path()) else {
        return (StatusCode::NOT_FOUND, "404 page not found\n").into_response();
    };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // A header value accepts characters outside ASCII only as bytes, so `Redirect` would fail.
    let location = format!("{path}{query}").into_bytes();
    (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response()
}

/// Answers 414 to a path and query that are too long, before the query is parsed.
async fn refuse_long_target(request: Request, next: Next) -> Response {
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    let parameters = target.matches('&').count() + 1;
    if target.len() > TARGET_MAX || parameters > PARAMETERS_MAX {
        return (StatusCode::URI_TOO_LONG, "414 path and query too long\n").into_response();
    }
    next.run(request).await
}

/// Adds headers that keep proxies from storing the response and browsers from guessing its type. A
/// 405 response also gets the list of allowed methods.
async fn add_headers(mut response: Response) -> Response {
    let is_refused = response.status() == StatusCode::METHOD_NOT_ALLOWED;
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if is_refused {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    response
}
