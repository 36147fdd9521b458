//! The HTTP handlers of the status page, of the same report as text and JSON, and of the reference
//! of all settings.

use std::sync::{Arc, LazyLock};

use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::header::{
    ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, REFERRER_POLICY, VARY,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::cache::Cache;
use super::form::ReportFormat;
use super::html;
use crate::report::text::{self, Colour};
use crate::server::json;
use crate::server::state::AppState;

pub fn routes() -> Router<AppState> {
    Router::new()
        .route("/", get(page))
        .route("/report.json", get(report_json))
        // A layer applies only to the routes above it.
        .layer(Extension(Arc::<Cache>::default()))
        .route("/configuration", get(configuration))
        .route("/favicon.ico", get(StatusCode::NO_CONTENT))
}

async fn page(
    State(state): State<AppState>,
    Extension(cache): Extension<Arc<Cache>>,
    Query(pairs): Query<Vec<(String, String)>>,
    headers: HeaderMap,
) -> Response {
    let requested =
        pairs.iter().find(|(name, _)| name == "format").map(|(_, value)| value.as_str());
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match ReportFormat::of(requested, accept) {
        Some(format) => respond(format, &state, &cache),
        None => (StatusCode::BAD_REQUEST, "format: use one of html, text, json\n").into_response(),
    }
}

async fn report_json(
    State(state): State<AppState>,
    Extension(cache): Extension<Arc<Cache>>,
) -> Response {
    respond(ReportFormat::Json, &state, &cache)
}

fn respond(format: ReportFormat, state: &AppState, cache: &Cache) -> Response {
    let body = cache.get(format, || {
        let report = state.report(Instant::now());
        match format {
            ReportFormat::Html => html::render(&report).into(),
            ReportFormat::Text => text::render(&report, Colour::Off).into(),
            ReportFormat::Json => json::text(&report).into(),
        }
    });
    let headers = |kind| [(CONTENT_TYPE, kind), (VARY, "Accept")];
    match format {
        ReportFormat::Html => {
            let security: [(HeaderName, &str); 2] =
                [(REFERRER_POLICY, "no-referrer"), (CONTENT_SECURITY_POLICY, POLICY.as_str())];
            (headers("text/html; charset=utf-8"), security, body).into_response()
        }
        ReportFormat::Text => (headers("text/plain; charset=utf-8"), body).into_response(),
        ReportFormat::Json => (headers("application/json"), body).into_response(),
    }
}

/// The Content-Security-Policy: the browser may fetch only the page itself, and runs only the style
/// and the script whose hashes are listed.
pub(super) static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |text: &str| BASE64_STANDARD.encode(Sha256::digest(text));
    format!(
        "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        hash(html::STYLE),
        hash(html::SCRIPT),
    )
});

async fn configuration() -> impl IntoResponse {
    static TEXT: LazyLock<Bytes> = LazyLock::new(|| metastore_settings::markdown().into());
    ([(CONTENT_TYPE, "text/plain; charset=utf-8")], TEXT.clone())
}
