//! Keeps foreign web pages from reading the status port through a browser on this host. Its
//! responses can contain key prefixes, and listening on localhost would not protect them.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use metastore_messages::web_pages;

use super::state::AppState;

const REFUSAL: &str = "403 the request may come from a foreign web page; open this port as \
    localhost or by its IP address, or add the page's origin to METASTORE_CORS\n";

/// Applies core's rule for web pages to the callers on loopback. Callers on other hosts reach the
/// port only if the operator has opened it to them, and usually address it by a name.
pub(super) async fn refuse_foreign(
    State(state): State<AppState>,
    request: Request,
    next: Next,
) -> Response {
    let (head, body) = request.into_parts();
    let client = head.extensions.get::<ConnectInfo<SocketAddr>>();
    let is_local = client.is_some_and(|client| client.ip().to_canonical().is_loopback());
    let has_tls = false;
    let page = web_pages::page(&head, has_tls);
    if is_local && page.is_some_and(|page| !state.tunable.borrow().http.allows(page)) {
        return (StatusCode::FORBIDDEN, REFUSAL).into_response();
    }
    next.run(Request::from_parts(head, body)).await
}
