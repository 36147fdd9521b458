//! The handlers of probes, versions and metrics.

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::http::header::ACCEPT_ENCODING;
use axum::response::Response;
use axum::routing::{MethodRouter, any, get};
use metastore_messages::web;
use tokio::time::Instant;
use tracing::debug;

use super::parameters::Parameters;
use super::respond;
use crate::health::response::{memory, role_and_leader};
use crate::health::verdict::{Check, Probe};
use crate::server::state::AppState;

/// The names and values of the query parameters, in which a name may be repeated.
type Pairs = Query<Vec<(String, String)>>;

pub fn routes() -> Router<AppState> {
    Router::new()
        .route("/health", get(health))
        .route("/readiness", all_checks(Probe::Ready))
        .route("/readiness/{check}", one_check(Probe::Ready))
        .route("/readyz", all_checks(Probe::Ready))
        .route("/readyz/{check}", one_check(Probe::Ready))
        .route("/liveness", all_checks(Probe::Live))
        .route("/liveness/{check}", one_check(Probe::Live))
        .route("/livez", all_checks(Probe::Live))
        .route("/livez/{check}", one_check(Probe::Live))
        .route("/startup", all_checks(Probe::Startup))
        .route("/startup/{check}", one_check(Probe::Startup))
        .route("/sidecar/livez", get(sidecar_liveness))
        .route("/version", get(version))
}

/// The route of the metrics. It is separate from [`routes`], because scrapes are rate-limited and
/// probes must never be.
pub fn metrics_route() -> Router<AppState> {
    Router::new().route("/metrics", any(metrics))
}

/// A handler that reports all checks of the probe, except those that the query excludes.
fn all_checks(probe: Probe) -> MethodRouter<AppState> {
    get(move |State(state): State<AppState>, pairs: Pairs| async move {
        let verdict = state.verdict(Instant::now());
        let parameters = Parameters::of(&pairs);
        let all: Vec<_> = verdict.checks_of(probe).collect();
        let unmatched = parameters.unmatched(&all);
        if !unmatched.is_empty() {
            debug!(?probe, names = ?unmatched, "a probe excludes checks that do not exist");
        }
        let checks: Vec<_> = all.into_iter().filter(|check| parameters.include(check)).collect();
        count_and_respond(&state, probe, &checks, &parameters, unmatched)
    })
}

/// A handler that reports the one check that the path names, or 404 if the probe has no such check.
fn one_check(probe: Probe) -> MethodRouter<AppState> {
    get(move |State(state): State<AppState>, Path(name): Path<String>, pairs: Pairs| async move {
        let verdict = state.verdict(Instant::now());
        let parameters = Parameters::of(&pairs);
        let named: Vec<_> = verdict.checks_of(probe).filter(|check| check.name == name).collect();
        if named.is_empty() {
            return respond::not_found();
        }
        count_and_respond(&state, probe, &named, &parameters, Vec::new())
    })
}

/// Counts the checks in the metrics, and builds the response. `unmatched` contains the excluded
/// names that match no check.
fn count_and_respond(
    state: &AppState,
    probe: Probe,
    checks: &[&Check],
    parameters: &Parameters,
    unmatched: Vec<&str>,
) -> Response {
    state.metrics.probe_counts.count_checks(probe, checks);
    respond::probe(probe, checks, parameters, unmatched, (state.clock)())
}

async fn health(State(state): State<AppState>, pairs: Pairs) -> Response {
    let now = Instant::now();
    let verdict = state.verdict(now);
    let parameters = Parameters::of(&pairs);
    let all = verdict.checks_of(Probe::Health);
    let checks: Vec<_> = all.filter(|check| parameters.include_in_health(check)).collect();
    state.metrics.probe_counts.count_health(checks.iter().all(|check| check.failure().is_none()));
    let diagnosis = state.diagnosis(&verdict);
    let observation = state.observed.borrow();
    // The role comes from core's last response, however old. The memory is shown only if that
    // response is recent.
    let recent_response = if verdict.is_observed() { observation.response() } else { None };
    let remarks = respond::Remarks {
        role: observation.response().and_then(role_and_leader),
        disk: state.disk.borrow().space,
        memory: recent_response.and_then(memory),
    };
    respond::health(&checks, remarks, diagnosis, (state.clock)())
}

async fn sidecar_liveness(pairs: Pairs) -> Response {
    respond::sidecar_liveness(&Parameters::of(&pairs))
}

async fn version(State(state): State<AppState>) -> Response {
    let observation = state.observed.borrow();
    let process = observation.response().and_then(|response| response.process.as_ref());
    respond::version(process.map(|process| process.version.clone()))
}

async fn metrics(State(state): State<AppState>, headers: HeaderMap) -> Response {
    let warnings = state.settings_warnings().len();
    let verdict = state.verdict(Instant::now());
    let own = state.metrics.text(&verdict, &state.diagnosis(&verdict).problems(), warnings);
    let mut accepted = headers.get_all(ACCEPT_ENCODING).iter();
    let accepts_gzip = accepted.any(|line| web::accepts_gzip(line.as_bytes()));
    let core = state.core_metrics.borrow().clone();
    respond::metrics(own, core, accepts_gzip)
}
