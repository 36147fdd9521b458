//! Routes a request that is not gRPC: to the JSON gateway, the health probes, `/metrics`,
//! `/version` or `/debug/vars`.

use std::time::Duration;

use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, Version, header};
use metastore_messages::web;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tonic::body::Body;

use super::access::{self, Access};
use super::gateway::{self, ErrorForm, Exchange, is_gateway_path};
use super::probes;
use super::response::{json, not_found, retry_after, text, text_bytes};
use crate::api::auth::{Remote, Serves};
use crate::api::grpc::request_body::BodySource;
use crate::api::limits::{MemoryKind, TooMany};
use crate::api::status::{self, StaticStatus};
use crate::api::version;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::replica::Role;

/// Makes unauthenticated HTTP/2 requests run one at a time, and lets the calls of users run between
/// them. One connection could otherwise request the metrics thousands of times at once, and block a
/// thread that serves gRPC.
static UNAUTHENTICATED_TURN: Mutex<()> = Mutex::const_new(());

pub(in crate::api) async fn serve(exchange: Exchange, body: BodySource) -> Response<Body> {
    let Exchange { worker, remote, head, .. } = &exchange;
    // Only the gateway reads a body. On other paths it is dropped now, so that it does not stay in
    // memory while a probe waits.
    let gateway_body = is_gateway_path(head.uri.path()).then_some(body);
    // This is the canonical form of the path, or `None` if the path has that form already.
    let redirect_to = web::clean_path(head.uri.path());
    if !remote.serves.allows_http(redirect_to.as_deref().unwrap_or(head.uri.path())) {
        return not_found();
    }
    // A connection beyond the limit of connections may request only metrics and health.
    if remote.is_beyond_limit && !Serves::Metrics.allows_http(head.uri.path()) {
        return refusal(status::TOO_MANY_CONNECTIONS);
    }
    // As in etcd, a metrics listener skips the host whitelist, because the kubelet sends the pod's
    // address as the host.
    if remote.serves == Serves::Metrics {
        let refused = access::refuse_page(&worker.context.settings().http, head, remote.has_tls);
        if let Some(response) = refused {
            return response;
        }
        return match redirect_to {
            Some(redirect_to) => redirect(&redirect_to, head),
            None => Box::pin(serve_endpoint(worker, remote, head)).await,
        };
    }
    let (access, has_gateway) = {
        let settings = &worker.context.settings().http;
        (access::check(settings, head, remote.has_tls), settings.enable_grpc_gateway)
    };
    let origin = match access {
        Access::Granted(origin) => origin,
        Access::Refused(response) => return response,
    };
    let mut response = if head.method == Method::OPTIONS {
        Response::new(Body::empty())
    } else if let Some(redirect_to) = redirect_to {
        redirect(&redirect_to, head)
    } else if has_gateway && head.uri.path() == "/v3" {
        redirect("/v3/", head)
    } else if has_gateway && let Some(body) = gateway_body {
        gateway::serve(exchange, body).await
    } else {
        // Without the gateway, no path reads the body.
        drop(gateway_body);
        Box::pin(serve_endpoint(worker, remote, head)).await
    };
    if let Some(origin) = origin {
        access::allow_origin(response.headers_mut(), origin);
    }
    response
}

fn redirect(path: &str, head: &Parts) -> Response<Body> {
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // Only the conversion from bytes accepts characters outside ASCII.
    let location = HeaderValue::from_bytes(format!("{path}{query}").as_bytes());
    let Ok(location) = location else { return not_found() };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// The response to a request that exceeds a memory budget.
pub(in crate::api) fn refusal(refused: StaticStatus) -> Response<Body> {
    gateway::error(&refused.into(), ErrorForm::Body)
}

/// Serves the paths that do not belong to the gateway.
async fn serve_endpoint(worker: &Worker, remote: &Remote, head: &Parts) -> Response<Body> {
    let path = head.uri.path();
    let context = &worker.context;
    let is_probe = probes::serves(path);
    if !(is_probe || matches!(path, "/metrics" | "/version" | "/debug/vars")) {
        return not_found();
    }
    // As in etcd, `/metrics` accepts any method.
    if !(matches!(head.method, Method::GET | Method::HEAD) || path == "/metrics") {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    // Health and probes are never limited. The other paths obey only the rate limits that apply to
    // all calls.
    if is_probe {
        return probes::serve(worker, path, head.uri.query().unwrap_or_default()).await;
    }
    if let Err(refused) = context.admission.rates.admit_http(&remote.connection).await {
        return too_many(refused);
    }
    // A connection is *limited* while it counts against the budget for unauthenticated callers.
    let is_unauthenticated = remote.memory.is_limited();
    let _turn = if is_unauthenticated && head.version == Version::HTTP_2 {
        let turn = UNAUTHENTICATED_TURN.lock().await;
        tokio::task::yield_now().await;
        Some(turn)
    } else {
        None
    };
    // This connection may have been evicted to keep unauthenticated callers within their limits.
    // Its remaining requests can run before the task that closes it, and are refused.
    if remote.memory.is_evicted() {
        return refusal(status::TOO_MUCH_UNAUTHENTICATED);
    }
    match path {
        "/metrics" => metrics(context, remote, head),
        "/version" => json(StatusCode::OK, &versions()),
        // Only `/debug/vars` is left.
        _ => {
            let mut response = json(StatusCode::OK, &variables(context));
            let kind = HeaderValue::from_static("application/json; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
            response
        }
    }
}

fn metrics(context: &Context, remote: &Remote, head: &Parts) -> Response<Body> {
    // The response is charged as a small message, by declaring the length 0. Small messages have a
    // reserve in the memory budget, so the metrics stay available while other responses hold all
    // memory.
    let mut memory = context
        .admission
        .memory
        .share(MemoryKind::OutputBuffers, &remote.connection.client.memory)
        .for_message(0);
    // The length is not known yet, so this only checks that any memory is left.
    if !memory.can_grow(0) {
        return too_many(TooMany { again_after: Duration::from_secs(1) });
    }
    let metrics = context.metrics_text().into_bytes();
    let mut accepted = head.headers.get_all(header::ACCEPT_ENCODING).iter();
    let accepts_gzip = accepted.any(|line| web::accepts_gzip(line.as_bytes()));
    let gzip = if accepts_gzip { web::gzip(&[&metrics]).ok() } else { None };
    let is_gzip = gzip.is_some();
    let body = gzip.unwrap_or(metrics);
    memory.resize(body.capacity());
    let mut response = text_bytes(StatusCode::OK, memory.attach(body));
    if is_gzip {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

fn too_many(refused: TooMany) -> Response<Body> {
    let mut response = text(StatusCode::TOO_MANY_REQUESTS, "too many requests; try again later\n");
    response.headers_mut().insert(header::RETRY_AFTER, retry_after(refused.again_after));
    response
}

fn versions() -> Value {
    json!({
        "etcdserver": version::SERVER,
        "etcdcluster": format!("{}.0", version::CLUSTER),
        "storage": version::STORAGE,
        "metastore": env!("CARGO_PKG_VERSION"),
    })
}

/// The variables of etcd's `/debug/vars` that are not specific to Go. The command line is omitted,
/// because the path requires no login and a flag may contain a secret.
fn variables(context: &Context) -> Value {
    let status = &context.replica.status;
    let state = match status.role() {
        Role::Leader => "StateLeader",
        Role::Candidate => "StateCandidate",
        Role::Follower | Role::Learner => "StateFollower",
    };
    json!({
        "file_descriptor_limit": getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        "raft.status": {
            "id": format!("{:x}", context.identity.member_id),
            "term": status.term(),
            "commit": status.commit_index(),
            "lead": format!("{:x}", status.leader()),
            "raftState": state,
            "applied": status.applied_index(),
        },
    })
}
