//! Routes the requests on the client port.
//!
//! A gRPC call is charged to the memory budget, refused if this member cannot serve it in its
//! current state, and otherwise passed to its handler in `dispatch`. All other requests are served
//! as plain HTTP, whose JSON gateway calls back into `start`.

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
use super::telemetry::rpc_metrics::RpcMetrics;
use super::wire::gzip;
use super::worker::call::Call;
use super::worker::context::Context;
use super::worker::state::Worker;
use super::{hand_over, http as plain, status};
use crate::replica::{Unfit, Withheld};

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
    let (mut head, source) = request.into_parts();
    let is_grpc = is_grpc(&head);
    if is_grpc
        && let Some(rpc) = worker.context.telemetry.metrics.find(head.uri.path())
        && remote.serves.allows(is_grpc, head.uri.path())
    {
        let body = RequestBody::grpc(&worker, &remote.connection, source);
        return start(worker, remote, rpc, head, body);
    }
    // The request is either plain HTTP, or a gRPC call of a method that is unknown or not served on
    // this listener.
    let (response, memory): (ResponseFuture, _) =
        match CallMemory::of_request(&worker.context, &remote, &mut head) {
            Err(refused) if is_grpc => (refuse(refused.into()), None),
            Err(refused) => (Box::pin(ready(plain::dated(plain::refusal(refused)))), None),
            Ok(memory) if is_grpc => {
                let mut body = RequestBody::grpc(&worker, &remote.connection, source);
                if let Some(memory) = &memory {
                    body.set_call_memory(memory);
                }
                let text = format!("unknown method {}", head.uri.path());
                (refuse(Status::unimplemented(text)), memory)
            }
            Ok(memory) => {
                let exchange = Exchange { worker, remote, head, start };
                (Box::pin(plain::serve(exchange, source).map(plain::dated)), memory)
            }
        };
    Started { response, call: None, memory }
}

fn refuse(status: Status) -> ResponseFuture {
    Box::pin(ready(status.into_http()))
}

/// Starts a call of gRPC or of the JSON gateway.
fn start(
    worker: Arc<Worker>,
    remote: Arc<Remote>,
    rpc: &'static RpcMetrics,
    head: Parts,
    mut body: RequestBody,
) -> Started {
    let mut call = match Call::new(worker, remote, rpc, head) {
        Ok(call) => call,
        Err(fault) => return Started { response: refuse(fault), call: None, memory: None },
    };
    body.set_connection(&call.record.connection);
    let counted = Counted::start(&call);
    let gzip_requested = gzip::is_requested(&call.metadata.headers);
    let memory = match CallMemory::of_call(&mut call) {
        Ok(memory) => memory,
        Err(refused) => {
            call.worker.context.telemetry.abuse.log(call.record.connection.address, refused.text);
            if call.remote().memory.is_limited() {
                body.abandon();
            }
            let response = refuse(status::no_memory(&call.record.connection.client, refused));
            return Started { response, call: Some(counted), memory: None };
        }
    };
    body.set_call_memory(&memory);
    let context = &call.worker.context;
    if matches!(gzip_requested, Ok(true)) {
        body.accept_gzip(context.max_message_bytes());
    }
    let is_catching_up = context.replica.status.withholds_data() == Some(Withheld::CatchingUp);
    let response = match gzip_requested {
        Err(unknown_encoding) => refuse(unknown_encoding),
        Ok(_) => match refusal(&call) {
            None => dispatch(call, body),
            Some(_) if is_catching_up => Box::pin(after_catching_up(call, body)),
            // The refusal is delayed to slow down the client's retries.
            Some(refused) if is_renewal(rpc.rpc) => {
                Box::pin(sleep(lease::RETRY_DELAY).map(|()| refused.into_http()))
            }
            Some(refused) => refuse(refused),
        },
    };
    Started { response, call: Some(counted), memory: Some(memory) }
}

/// A member usually catches up within milliseconds, so a call waits briefly before it is refused.
async fn after_catching_up(call: Call, body: RequestBody) -> Response<Body> {
    let context = &call.worker.context;
    let _is_late = timeout(CATCH_UP_WAIT, context.until(|state| !state.is_catching_up())).await;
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

/// Returns the error for a call that this member does not serve in its current state, or `None` if
/// the call may proceed. The first of these cases that applies decides:
///
/// 1. A learner refuses the RPCs that are not for learners.
/// 2. A lease renewal that this member expects to serve is refused only if the data is withheld.
/// 3. A call that requires a leader is refused if there is none.
/// 4. Any other call may be refused because this member is unfit, or else withholds its data.
fn refusal(call: &Call) -> Option<Status> {
    let context = &call.worker.context;
    let member_status = &context.replica.status;
    let rpc = call.record.rpc.rpc;
    let refusal_for_withheld_data = || match member_status.withholds_data()? {
        // The leader answers lease renewals, so this member's old data matters only if it might
        // contain outdated rights.
        Withheld::CatchingUp if is_renewal(rpc) && !member_status.may_have_old_rights() => None,
        why => refusal_when_withheld(rpc, why),
    };
    if context.serves_as_learner() && !is_for_learners(rpc) {
        Some(status::NOT_FOR_LEARNER.into())
    } else if is_renewal(rpc) && lease::expects_to_renew(context) {
        // A renewal is not refused for a missing leader, because a client may give up its leases
        // after an error.
        refusal_for_withheld_data()
    } else if call.needs_leader() && lacks_leader(context, rpc) {
        Some(status::NO_LEADER.into())
    } else {
        member_status
            .unfit()
            .and_then(|why| refusal_when_unfit(rpc, why))
            .or_else(refusal_for_withheld_data)
    }
}

fn is_renewal(rpc: &Rpc) -> bool {
    (rpc.service, rpc.method) == (LEASE, "LeaseKeepAlive")
}

/// Whether this member counts as leaderless for this RPC. For a watch, that includes a standby (a
/// live copy of another cluster) that no longer receives its source's revisions.
fn lacks_leader(context: &Context, rpc: &Rpc) -> bool {
    let is_watch = matches!((rpc.service, rpc.method), (WATCH, _) | (ELECTION, "Observe"));
    context.lacks_leader() || (is_watch && context.is_stale())
}

/// Whether a learner serves this RPC, as in etcd. The handler of `Range` refuses linearizable reads
/// on a learner.
fn is_for_learners(rpc: &Rpc) -> bool {
    matches!((rpc.service, rpc.method), (KV, "Range") | (MAINTENANCE, "Status" | "Snapshot"))
}

/// Returns the error for an RPC while this member is *unfit*: it is still joining, or its disk is
/// full or hangs. It still serves the RPCs that need no other member, and those with which an
/// operator inspects and repairs it. A linearizable read passes here, and is refused later, at its
/// ReadIndex request.
fn refusal_when_unfit(rpc: &Rpc, why: Unfit) -> Option<Status> {
    match (rpc.service, rpc.method) {
        (KV, "Range" | "RangeStream") | (CLUSTER, "MemberList") | (HEALTH, _) => None,
        (MAINTENANCE, "Status" | "Hash" | "HashKV" | "Defragment" | "MoveLeader") => None,
        (MAINTENANCE, "Snapshot") => None,
        (WATCH | LEASE, _) => Some(status::unfit(why)),
        _ => Some(status::unfit_to_write(why)),
    }
}

/// Returns the error for an RPC while this member withholds its data, for example because it has
/// not caught up since its start. It serves only the RPCs that return no keys, leases or users, and
/// that an operator needs to inspect it or to free space.
fn refusal_when_withheld(rpc: &Rpc, why: Withheld) -> Option<Status> {
    match (rpc.service, rpc.method) {
        (HEALTH, _) | (CLUSTER, "MemberList") | (MAINTENANCE, "Status" | "Defragment") => None,
        (KV, "Put" | "Txn" | "DeleteRange" | "Compact") | (LOCK, _)
            if why != Withheld::NeverWritten =>
        {
            Some(status::unfit_to_write(why))
        }
        _ => Some(status::withheld(why)),
    }
}

/// gRPC needs HTTP/2, as in etcd.
fn is_grpc(head: &Parts) -> bool {
    let kind = head.headers.get(header::CONTENT_TYPE);
    head.version == Version::HTTP_2
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

fn dispatch(call: Call, body: RequestBody) -> ResponseFuture {
    let Rpc { service, method, .. } = *call.record.rpc.rpc;
    match (service, method) {
        (KV, "Range") => Box::pin(rpc::unary(call, body, kv::range)),
        (KV, "Put") => Box::pin(rpc::unary(call, body, kv::put)),
        (KV, "Txn") => Box::pin(rpc::unary(call, body, kv::txn)),
        (KV, "DeleteRange") => Box::pin(rpc::unary(call, body, kv::delete)),
        (KV, "Compact") => Box::pin(rpc::unary(call, body, kv::compact)),
        (KV, "RangeStream") => Box::pin(rpc::server_stream(call, body, range_stream::range_stream)),
        (WATCH, "Watch") => Box::pin(rpc::streams(call, body, watch::watch)),
        (LEASE, "LeaseGrant") => Box::pin(rpc::unary(call, body, lease::grant)),
        (LEASE, "LeaseRevoke") => Box::pin(rpc::unary(call, body, lease::revoke)),
        (LEASE, "LeaseKeepAlive") => Box::pin(rpc::streams(call, body, lease::keep_alive)),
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
        (MAINTENANCE, "Downgrade") => Box::pin(rpc::unary(call, body, maintenance::downgrade)),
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
