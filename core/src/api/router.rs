//! Routes the requests on the client port.
//!
//! A gRPC call is charged to the memory budget, refused if this member cannot serve it in its
//! current state (`member_refusal.rs`), and otherwise passed to its handler in `dispatch`. All
//! other requests are served as plain HTTP, whose JSON gateway calls back into `start_call`.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use http::request::Parts;
use http::{Request, Response, Version, header};
use metastore_messages::rpcs::{
    AUTH, CLUSTER, ELECTION, HEALTH, KV, LEASE, LOCK, MAINTENANCE, Rpc, SOURCE, WATCH,
};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;

use super::auth::Remote;
use super::etcd::auth::{changes, login, reads};
use super::etcd::locks::services;
use super::etcd::{cluster, health, kv, lease, maintenance, range_stream, snapshot, watch};
use super::grpc::call_memory::CallMemory;
use super::grpc::counted::{Counted, ResponseFuture, Started};
use super::grpc::request_body::{BodySource, RequestBody};
use super::grpc::rpc;
use super::http::gateway::Exchange;
use super::member_refusal::{is_renewal, refusal};
use super::telemetry::rpc_metrics::RpcMetrics;
use super::wire::gzip;
use super::worker::call::Call;
use super::worker::state::Worker;
use super::{hand_over, http as plain, status};
use crate::replica::Withheld;

/// How long a call waits for a member that is catching up.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);

pub use super::grpc::counted::CountedBody;

/// Serves one request on the client port. This is not an `async fn`, whose future would contain
/// several copies of the request and so enlarge the task of every call.
pub fn serve(
    worker: Arc<Worker>,
    remote: Arc<Remote>,
    request: Request<BodySource>,
) -> impl Future<Output = Result<Response<CountedBody>, Infallible>> {
    route(worker, remote, request).map(Ok)
}

fn route(worker: Arc<Worker>, remote: Arc<Remote>, request: Request<BodySource>) -> Started {
    let (head, source) = request.into_parts();
    // The checks of plain HTTP refuse the call of a foreign page.
    if !is_grpc(&head) || plain::is_call_of_foreign_page(&worker.context, &head) {
        return start_plain_http(worker, remote, head, source);
    }
    // The metrics have an entry for each RPC, which also identifies the RPC.
    match worker.context.telemetry.metrics.find(head.uri.path()) {
        Some(rpc_metrics) if remote.serves.allows_grpc() => {
            let body = RequestBody::grpc(&worker, &remote.connection, source);
            start_call(worker, remote, rpc_metrics, head, body)
        }
        _ => refuse_unknown_method(&worker, &remote, head, source),
    }
}

fn start_plain_http(
    worker: Arc<Worker>,
    remote: Arc<Remote>,
    mut head: Parts,
    source: BodySource,
) -> Started {
    let memory = match CallMemory::of_http_request(&worker.context, &remote, &mut head) {
        Ok(memory) => memory,
        Err(refused) => {
            let response = Box::pin(ready(plain::dated(plain::refusal(refused))));
            return Started { response, call: None, memory: None };
        }
    };
    let exchange = Exchange { worker, remote, head, start: start_call };
    let response = Box::pin(plain::serve(exchange, source).map(plain::dated));
    Started { response, call: None, memory }
}

/// Refuses a gRPC call of a method that does not exist, or that this listener does not serve.
fn refuse_unknown_method(
    worker: &Arc<Worker>,
    remote: &Arc<Remote>,
    mut head: Parts,
    source: BodySource,
) -> Started {
    let memory = match CallMemory::of_http_request(&worker.context, remote, &mut head) {
        Ok(memory) => memory,
        Err(refused) => {
            return Started { response: refuse(refused.into()), call: None, memory: None };
        }
    };
    // When this body is dropped, it reads and discards the rest of the request. The HTTP/2 library
    // would count unread frames as misuse of the connection.
    let mut body = RequestBody::grpc(worker, &remote.connection, source);
    if let Some(memory) = &memory {
        body.set_call_memory(memory);
    }
    let text = format!("unknown method {}", head.uri.path());
    Started { response: refuse(Status::unimplemented(text)), call: None, memory }
}

fn refuse(status: Status) -> ResponseFuture {
    Box::pin(ready(status.into_http()))
}

/// Starts a call of gRPC or of the JSON gateway.
fn start_call(
    worker: Arc<Worker>,
    remote: Arc<Remote>,
    rpc_metrics: &'static RpcMetrics,
    head: Parts,
    mut body: RequestBody,
) -> Started {
    let mut call = match Call::new(worker, remote, rpc_metrics, head) {
        Ok(call) => call,
        Err(fault) => return Started { response: refuse(fault), call: None, memory: None },
    };
    body.set_connection(&call.record.connection);
    let counted = Counted::start(&call);
    let encoding_check = gzip::is_requested(&call.metadata.headers);
    let memory = match CallMemory::of_call(&mut call) {
        Ok(memory) => memory,
        Err(refused) => {
            call.worker.context.telemetry.abuse.log(call.record.connection.address, refused.text);
            // The rest of an unauthenticated request is not read, because that would take memory.
            if call.remote().memory.is_limited() {
                body.abandon();
            }
            let response = refuse(status::no_memory(&call.record.connection.client, refused));
            return Started { response, call: Some(counted), memory: None };
        }
    };
    body.set_call_memory(&memory);
    let uses_gzip = match encoding_check {
        Ok(uses_gzip) => uses_gzip,
        Err(unknown_encoding) => {
            let response = refuse(unknown_encoding);
            return Started { response, call: Some(counted), memory: Some(memory) };
        }
    };
    let context = &call.worker.context;
    if uses_gzip {
        body.accept_gzip(context.max_message_bytes());
    }
    let is_catching_up = context.replica.status.withholds_data() == Some(Withheld::CatchingUp);
    let response = match refusal(&call) {
        None => dispatch(call, body),
        Some(_) if is_catching_up => Box::pin(after_catching_up(call, body)),
        // The refusal is delayed to slow down the client's retries.
        Some(refused) if is_renewal(rpc_metrics.definition) => {
            Box::pin(sleep(lease::RETRY_DELAY).map(|()| refused.into_http()))
        }
        Some(refused) => refuse(refused),
    };
    Started { response, call: Some(counted), memory: Some(memory) }
}

/// A member usually catches up within milliseconds, so a call waits briefly before it is refused.
async fn after_catching_up(call: Call, body: RequestBody) -> Response<Body> {
    let context = &call.worker.context;
    // Whether or not the wait times out, the state afterwards decides.
    let _timed_out = timeout(CATCH_UP_WAIT, context.until(|state| !state.is_catching_up())).await;
    if let Some(refused) = refusal(&call) {
        return refused.into_http();
    }
    // The caller is identified again, because this member may have applied changes of users during
    // the wait.
    if let Err(fault) = call.identify_again() {
        return fault.into_http();
    }
    dispatch(call, body).await
}

/// gRPC needs HTTP/2, as in etcd.
fn is_grpc(head: &Parts) -> bool {
    let kind = head.headers.get(header::CONTENT_TYPE);
    head.version == Version::HTTP_2
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

fn dispatch(call: Call, body: RequestBody) -> ResponseFuture {
    let Rpc { service, method, .. } = *call.record.rpc.definition;
    match (service, method) {
        (KV, "Range") => Box::pin(rpc::unary(call, body, kv::range)),
        (KV, "Put") => Box::pin(rpc::unary(call, body, kv::put)),
        (KV, "Txn") => Box::pin(rpc::unary(call, body, kv::txn)),
        (KV, "DeleteRange") => Box::pin(rpc::unary(call, body, kv::delete)),
        (KV, "Compact") => Box::pin(rpc::unary(call, body, kv::compact)),
        (KV, "RangeStream") => Box::pin(rpc::server_stream(call, body, range_stream::range_stream)),
        (WATCH, "Watch") => Box::pin(rpc::bidirectional(call, body, watch::watch)),
        (LEASE, "LeaseGrant") => Box::pin(rpc::unary(call, body, lease::grant)),
        (LEASE, "LeaseRevoke") => Box::pin(rpc::unary(call, body, lease::revoke)),
        (LEASE, "LeaseKeepAlive") => Box::pin(rpc::bidirectional(call, body, lease::keep_alive)),
        (LEASE, "LeaseTimeToLive") => Box::pin(rpc::unary(call, body, lease::time_to_live)),
        (LEASE, "LeaseLeases") => Box::pin(rpc::unary(call, body, lease::leases)),
        (CLUSTER, "MemberList") => Box::pin(rpc::unary(call, body, cluster::member_list)),
        (CLUSTER, "MemberAdd") => Box::pin(rpc::unary(call, body, cluster::member_add)),
        (CLUSTER, "MemberRemove") => Box::pin(rpc::unary(call, body, cluster::member_remove)),
        (CLUSTER, "MemberUpdate") => Box::pin(rpc::unary(call, body, cluster::member_update)),
        (CLUSTER, "MemberPromote") => Box::pin(rpc::unary(call, body, cluster::member_promote)),
        (MAINTENANCE, "MoveLeader") => Box::pin(rpc::unary(call, body, maintenance::move_leader)),
        (MAINTENANCE, "Status") => Box::pin(rpc::unary(call, body, maintenance::status)),
        (MAINTENANCE, "Alarm") => Box::pin(rpc::unary(call, body, maintenance::alarm)),
        (MAINTENANCE, "Defragment") => Box::pin(rpc::unary(call, body, maintenance::defragment)),
        (MAINTENANCE, "Hash") => Box::pin(rpc::unary(call, body, maintenance::hash)),
        (MAINTENANCE, "HashKV") => Box::pin(rpc::unary(call, body, maintenance::hash_kv)),
        (MAINTENANCE, "Snapshot") => Box::pin(rpc::server_stream(call, body, snapshot::snapshot)),
        (MAINTENANCE, "Downgrade") => Box::pin(rpc::unary(call, body, maintenance::downgrade)),
        (AUTH, "Authenticate") => Box::pin(rpc::unary(call, body, login::authenticate)),
        (AUTH, "AuthStatus") => Box::pin(rpc::unary(call, body, reads::status)),
        (AUTH, "UserGet") => Box::pin(rpc::unary(call, body, reads::user)),
        (AUTH, "UserList") => Box::pin(rpc::unary(call, body, reads::users)),
        (AUTH, "RoleGet") => Box::pin(rpc::unary(call, body, reads::role)),
        (AUTH, "RoleList") => Box::pin(rpc::unary(call, body, reads::roles)),
        (AUTH, "AuthEnable") => Box::pin(rpc::unary(call, body, changes::enable)),
        (AUTH, "AuthDisable") => Box::pin(rpc::unary(call, body, changes::disable)),
        (AUTH, "UserAdd") => Box::pin(rpc::unary(call, body, changes::add_user)),
        (AUTH, "UserDelete") => Box::pin(rpc::unary(call, body, changes::delete_user)),
        (AUTH, "UserChangePassword") => Box::pin(rpc::unary(call, body, changes::set_password)),
        (AUTH, "UserGrantRole") => Box::pin(rpc::unary(call, body, changes::grant_role)),
        (AUTH, "UserRevokeRole") => Box::pin(rpc::unary(call, body, changes::revoke_role)),
        (AUTH, "RoleAdd") => Box::pin(rpc::unary(call, body, changes::add_role)),
        (AUTH, "RoleDelete") => Box::pin(rpc::unary(call, body, changes::delete_role)),
        (AUTH, "RoleGrantPermission") => Box::pin(rpc::unary(call, body, changes::grant)),
        (AUTH, "RoleRevokePermission") => Box::pin(rpc::unary(call, body, changes::revoke)),
        (HEALTH, "Check") => Box::pin(rpc::unary(call, body, health::check)),
        (HEALTH, "Watch") => Box::pin(rpc::server_stream(call, body, health::watch)),
        (LOCK, "Lock") => Box::pin(rpc::unary(call, body, services::lock)),
        (LOCK, "Unlock") => Box::pin(rpc::unary(call, body, services::unlock)),
        (ELECTION, "Campaign") => Box::pin(rpc::unary(call, body, services::campaign)),
        (ELECTION, "Proclaim") => Box::pin(rpc::unary(call, body, services::proclaim)),
        (ELECTION, "Leader") => Box::pin(rpc::unary(call, body, services::leader)),
        (ELECTION, "Observe") => Box::pin(rpc::server_stream(call, body, services::observe)),
        (ELECTION, "Resign") => Box::pin(rpc::unary(call, body, services::resign)),
        (SOURCE, "Describe") => Box::pin(rpc::unary(call, body, hand_over::describe)),
        (SOURCE, "HandOver") => Box::pin(rpc::unary(call, body, hand_over::hand_over)),
        // Not reached: a test calls each RPC of the table.
        _ => refuse(status::UNKNOWN_METHOD.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes<A, B, F: Future>(_make: impl Fn(A, B) -> F) -> usize {
        size_of::<F>()
    }

    /// A thousand puts in flight should fit into the cache of one CPU core.
    #[test]
    fn a_put_in_flight_takes_little_memory() {
        let task = bytes(|(worker, remote), request| serve(worker, remote, request));
        assert!(task <= 128, "the future of the router has {task} bytes");
        let put = bytes(|call, body| rpc::unary(call, body, kv::put));
        assert!(put <= 2560, "the future of a put has {put} bytes");
    }
}
