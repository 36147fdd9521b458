//! Finds the endpoint of a request that is not gRPC.

use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use hyper::body::Incoming;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};
use tonic::body::Body;

use super::access::{self, Access};
use super::gateway::{self, Exchange, is_gateway_path};
use super::probes;
use super::response::{json, not_found, retry_after, text};
use crate::api::auth::Serves;
use crate::api::limits::{Connection, TooMany};
use crate::api::version;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::replica::Role;

pub(in crate::api) async fn serve(exchange: Exchange, body: Incoming) -> Response<Body> {
    let Exchange { worker, remote, head, .. } = &exchange;
    if !remote.serves.allows(false, head.uri.path()) {
        return not_found();
    }
    // As in etcd, the URLs for metrics take any host: kubelet names the pod's address.
    if remote.serves == Serves::Metrics {
        return Box::pin(endpoint(worker, &remote.connection, head)).await;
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
    } else if has_gateway && let Some(redirect) = gateway::redirect(head) {
        redirect
    } else if has_gateway && is_gateway_path(head.uri.path()) {
        gateway::serve(exchange, body).await
    } else {
        Box::pin(endpoint(worker, &remote.connection, head)).await
    };
    if let Some(origin) = origin {
        access::allow_origin(response.headers_mut(), origin);
    }
    response
}

async fn endpoint(worker: &Worker, connection: &Connection, head: &Parts) -> Response<Body> {
    let (path, context) = (head.uri.path(), &worker.context);
    let is_probe = probes::has(path);
    if !(is_probe || matches!(path, "/metrics" | "/version" | "/debug/vars")) {
        return not_found();
    }
    if !matches!(head.method, Method::GET | Method::HEAD) {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    // Health and probes are never limited. The other paths obey only the rate limits that apply to
    // all calls.
    if is_probe {
        return probes::serve(worker, path, head.uri.query().unwrap_or_default()).await;
    }
    if let Err(refused) = context.admission.rates.http(connection).await {
        return too_many(refused);
    }
    match path {
        "/metrics" => text(StatusCode::OK, context.metrics_text()),
        "/version" => json(StatusCode::OK, &versions()),
        _ => {
            let mut response = json(StatusCode::OK, &variables(context));
            let kind = HeaderValue::from_static("application/json; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
            response
        }
    }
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
