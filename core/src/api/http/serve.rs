//! Finds the endpoint of a request that is not gRPC.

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
use crate::api::limits::{Held, TooMany};
use crate::api::status::{self, StaticStatus};
use crate::api::version;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::replica::Role;

/// A connection of HTTP/2 can request the metrics thousands of times at once, on a thread that
/// serves gRPC. Unauthenticated requests take turns, and the calls of users run between two turns.
static UNAUTHENTICATED_TURN: Mutex<()> = Mutex::const_new(());

pub(in crate::api) async fn serve(exchange: Exchange, body: BodySource) -> Response<Body> {
    let Exchange { worker, remote, head, .. } = &exchange;
    // No other path reads a body, and it would stay in memory while a probe waits.
    let body = is_gateway_path(head.uri.path()).then_some(body);
    let clean = web::clean_path(head.uri.path());
    if !remote.serves.allows(false, clean.as_deref().unwrap_or(head.uri.path())) {
        return not_found();
    }
    if remote.is_beyond_limit && !Serves::Metrics.allows(false, head.uri.path()) {
        return refusal(status::TOO_MANY_CONNECTIONS);
    }
    // As in etcd, the URLs for metrics take any host: kubelet names the pod's address.
    if remote.serves == Serves::Metrics {
        return match clean {
            Some(clean) => redirect(&clean, head),
            None => Box::pin(endpoint(worker, remote, head)).await,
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
    } else if let Some(clean) = clean {
        redirect(&clean, head)
    } else if has_gateway && head.uri.path() == "/v3" {
        redirect("/v3/", head)
    } else if has_gateway && let Some(body) = body {
        gateway::serve(exchange, body).await
    } else {
        // Without the gateway, no path reads the body.
        drop(body);
        Box::pin(endpoint(worker, remote, head)).await
    };
    if let Some(origin) = origin {
        access::allow_origin(response.headers_mut(), origin);
    }
    response
}

fn redirect(path: &str, head: &Parts) -> Response<Body> {
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let Ok(location) = HeaderValue::try_from(format!("{path}{query}")) else { return not_found() };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// The response to a request that exceeds a memory budget.
pub(in crate::api) fn refusal(refused: StaticStatus) -> Response<Body> {
    gateway::error(&refused.into(), ErrorForm::Body)
}

async fn endpoint(worker: &Worker, remote: &Remote, head: &Parts) -> Response<Body> {
    let path = head.uri.path();
    let context = &worker.context;
    let is_probe = probes::has(path);
    if !(is_probe || matches!(path, "/metrics" | "/version" | "/debug/vars")) {
        return not_found();
    }
    // As in etcd, the metrics take any method.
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
    if let Err(refused) = context.admission.rates.http(&remote.connection).await {
        return too_many(refused);
    }
    let _turn = if remote.memory.is_limited() && head.version == Version::HTTP_2 {
        let turn = UNAUTHENTICATED_TURN.lock().await;
        tokio::task::yield_now().await;
        Some(turn)
    } else {
        None
    };
    // The other requests of an evicted connection may run before the task that closes it.
    if remote.memory.is_evicted() {
        return refusal(status::TOO_MUCH_UNAUTHENTICATED);
    }
    match path {
        "/metrics" => metrics(context, remote, head),
        "/version" => json(StatusCode::OK, &versions()),
        _ => {
            let mut response = json(StatusCode::OK, &variables(context));
            let kind = HeaderValue::from_static("application/json; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
            response
        }
    }
}

fn metrics(context: &Context, remote: &Remote, head: &Parts) -> Response<Body> {
    // The reserve keeps the metrics available while other responses take all memory.
    let mut memory = context
        .admission
        .memory
        .share(Held::Buffers, &remote.connection.client.memory)
        .for_message(0);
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

/// What etcd shows at `/debug/vars` and does not concern Go. The command line is left out: the path
/// needs no login, and a flag may have a secret.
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
