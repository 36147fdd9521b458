//! The handlers of the service Lease.
//!
//! A keep-alive only moves the lease's deadline in the leader's memory. It causes a proposal only
//! if the lease has a checkpoint of its remaining time that must be cleared
//! (`api/leader/leases.rs`). A *standby* cluster, which copies a *source* cluster, either forwards
//! lease requests to the source or is read-only.

use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use metastore_domain::auth::{Caller, Need, Needs};
use metastore_domain::command::Access;
use metastore_domain::effects::{Response, StoredRows};
use metastore_domain::lease::Leases;
use metastore_domain::lease::expiry::TimeToLive;
use metastore_domain::rejection::AuthError;
use metastore_domain::{Command, Rejection};
use metastore_messages::etcdserverpb as pb;
use rand::Rng;
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tonic::{Code, Status};

use super::keys as lease_keys;
use super::renewals::Renewals;
use crate::api::error::RequestError;
use crate::api::forward::{self, Kind, SourceConnection, Written};
use crate::api::grpc::request_body::Messages;
use crate::api::leader::leases::{self, Question};
use crate::api::limits::{Held, Turn};
use crate::api::status;
use crate::api::wire::response::{EncodedResponse, UNCOUNTED_BYTES};
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::api::worker::state::Worker;
use crate::replica::{Reader, Unreadable};

/// The encoded length of one lease in the response of LeaseLeases.
const LISTED_LEASE_BYTES: usize = 12;
/// The delay before a renewal fails with `Unavailable`. Without it, `KeepAliveOnce` of etcd's Go
/// client would retry in a tight loop.
pub const RETRY_DELAY: Duration = Duration::from_millis(250);

/// As in etcd, a time to live that is too short is raised to the shortest one. The id 0 asks for a
/// random id.
pub async fn grant(call: Call, request: pb::LeaseGrantRequest) -> Result<EncodedResponse, Status> {
    if request.ttl > Leases::TTL_MAX {
        return Err(status::LEASE_TTL_TOO_LARGE.into());
    }
    let id = if request.id == 0 { random_id() } else { request.id };
    let context = &call.worker.context;
    let ttl = request.ttl.max(context.min_lease_ttl());
    let revision = match forward::write(&call, Command::LeaseGrant { id, ttl }).await? {
        Written::Here(Response::LeaseGrant { .. }, revision) => revision,
        other => return other.into_relayed(),
    };
    let header = Some(header::at(context, revision));
    Ok(EncodedResponse::of(&pb::LeaseGrantResponse { header, id, ttl, error: String::new() }))
}

pub fn random_id() -> i64 {
    rand::rng().random_range(1..=i64::MAX)
}

pub async fn revoke(
    call: Call,
    request: pb::LeaseRevokeRequest,
) -> Result<EncodedResponse, Status> {
    let command = Command::LeaseRevoke { id: request.id, limit: 0 };
    let revision = forward::write(&call, command).await?.revision();
    let header = Some(header::at(&call.worker.context, revision));
    Ok(EncodedResponse::of(&pb::LeaseRevokeResponse { header }))
}

/// For a lease that has ended the response has a time to live of 0, and the stream continues.
pub async fn keep_alive(
    call: Call,
    requests: Messages<pb::LeaseKeepAliveRequest>,
) -> Result<ResponseStream, Status> {
    if forward::is_read_only(&call.worker.context) {
        return Err(status::STANDBY_WRITE.into());
    }
    let dismissal = wait_for_dismissal(Arc::clone(&call.worker.context), call.needs_leader());
    let dismissal = stream::once(dismissal).map(|error| Some(Err(error)));
    let responses = Renewals::new(call, requests, |call, id| Box::pin(renew(call, id)));
    // A merged stream would wait for both of its parts, so `None` marks the end of the responses.
    let responses = responses.map(Some).chain(tokio_stream::once(None));
    Ok(Box::pin(responses.merge(dismissal).map_while(identity)))
}

/// Waits until this member can neither serve renewals nor pass them on, and returns the error that
/// ends the keep-alive stream. The client then renews its leases at another member before they
/// expire.
async fn wait_for_dismissal(context: Arc<Context>, needs_leader: bool) -> Status {
    loop {
        let error = context.dismissal(needs_leader).await;
        if !expects_to_renew(&context) {
            return error;
        }
    }
}

/// Whether this member can expect the leader, or a standby's source, to answer renewals. It then
/// needs its own data only to check the caller's rights.
///
/// This remains true for a short time during an election or a reconnection, because a client may
/// give up its leases when it gets an error.
pub fn expects_to_renew(context: &Context) -> bool {
    forward::renews_at_source(context)
        || leases::renewing_leader(context).is_some()
        || context.readiness.had_renewer(context.leaderless_timeout())
}

/// Renews a lease. If the caller is refused while this member cannot catch up with the leader, the
/// member may only lack the caller's token or rights. The refusal is then replaced by an error that
/// tells the client to try again.
async fn renew(call: Arc<Call>, id: i64) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let mut renewed = try_renew(&call, id).await;
    if renewed.as_ref().is_err_and(leases::is_refusal)
        && expects_to_renew(context)
        && let Some(why) = context.reason_to_lag()
    {
        renewed = Err(status::unfit(why));
    }
    if renewed.as_ref().is_err_and(|error| error.code() == Code::Unavailable) {
        sleep(RETRY_DELAY).await;
    }
    renewed
}

async fn try_renew(call: &Call, id: i64) -> Result<EncodedResponse, Status> {
    call.check_expiry();
    let need = Need::Lease(Access::Write, id);
    let caller = call.authorize(&need).await?;
    // Each renewal is a use of the stream's token.
    drop(call.hold_token());
    let worker = &call.worker;
    // The header is built first, so that its revision is not newer than the renewal.
    let header = Some(header::now(&worker.context));
    let mut found = renew_or_read(worker, &caller, id, Question::Renew).await;
    // The leader may have enabled auth before this member knew of it, in which case the call's
    // token was not read. Authorize the call again, and retry once.
    if found.as_ref().is_err_and(leases::is_refusal) {
        let caller = call.authorize_write(&need).await?;
        found = renew_or_read(worker, &caller, id, Question::Renew).await;
    }
    let renewed = found?.map(|time| time.granted);
    if renewed.is_some() {
        worker.context.telemetry.metrics.leases_renewed.inc();
    }
    // A time to live of 0 tells the client that the lease has ended.
    let ttl = renewed.unwrap_or(0);
    Ok(EncodedResponse::of(&pb::LeaseKeepAliveResponse { header, id, ttl }))
}

/// Renews or reads a lease where the leases are managed. Returns `None` if the lease does not
/// exist.
///
/// * A standby that forwards asks its source.
/// * A read-only standby reads the lease locally, and refuses renewals.
/// * Any other member asks the leader.
async fn renew_or_read(
    worker: &Worker,
    caller: &Caller,
    id: i64,
    question: Question,
) -> Result<Option<TimeToLive>, Status> {
    let link = &worker.context.following.link;
    let is_renewal = question == Question::Renew;
    let at_source = async |source: SourceConnection| match question {
        Question::Renew => Ok(link.renew(source, id).await?.map(TimeToLive::full)),
        Question::TimeToLive => source.time_to_live(id).await,
    };
    let kind = if is_renewal { Kind::Renewal } else { Kind::Read };
    loop {
        if let Some(found) = forward::ask(worker, kind, at_source).await? {
            return Ok(found);
        }
        if forward::is_read_only(&worker.context) {
            // No time passes for the leases of a standby.
            let found = worker.context.replica.leases.granted_ttl(id).map(TimeToLive::full);
            return if is_renewal { Err(status::STANDBY_WRITE.into()) } else { Ok(found) };
        }
        match leases::ask(worker, caller, id, question).await {
            // The leader knows that the cluster is a standby. Catch up with it, and choose again.
            Err(RequestError::Rejected(Rejection::Standby)) => Box::pin(worker.linearize()).await?,
            found => return Ok(found?),
        }
    }
}

/// For a lease that does not exist the response has a time to live of −1.
pub async fn time_to_live(
    call: Call,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    if forward::is_read_only(context) {
        call.linearize().await?;
    } else {
        forward::linearize(&call).await?;
    }
    let id = request.id;
    let need = if request.keys { Need::Lease(Access::Read, id) } else { Need::User };
    let caller = call.authorize(&need).await?;
    let found = renew_or_read(&call.worker, &caller, id, Question::TimeToLive).await?;
    let header = Some(header::now(context));
    let Some(TimeToLive { granted: granted_ttl, remaining: ttl }) = found else {
        let gone = pb::LeaseTimeToLiveResponse {
            header,
            id,
            ttl: -1,
            ..pb::LeaseTimeToLiveResponse::default()
        };
        return Ok(EncodedResponse::of(&gone));
    };
    let keys = Vec::new();
    let response =
        EncodedResponse::of(&pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys });
    if !request.keys {
        return Ok(response);
    }
    let reader = context.replica.reader.clone();
    let pools = &context.admission.read_pools;
    let reader_for_estimate = reader.clone();
    let are_few = move || lease_keys::are_few(&reader_for_estimate, id);
    let rows = pools.estimate_rows(Some(&call.record), are_few).await?;
    let memory = call.memory(Held::Responses);
    let read = move || Ok(lease_keys::append(response, reader, id, caller, memory)?);
    let response = pools.read_rows(rows, &pools.lists, Some(&call.record), read).await?;
    // A key may have been attached since the first check.
    call.authorize(&need).await?;
    Ok(response)
}

/// The ids of all leases. As in etcd, the list is not filtered, so the caller needs the right to
/// read the keys of every lease.
struct AllLeases(Vec<i64>);

impl AllLeases {
    /// Returns the ids if `caller` may read the keys of all these leases. A refusal is the inner
    /// error, so that the handler can log it. The outer error is a failure to read.
    fn into_ids_if_allowed(
        self,
        reader: &Reader,
        caller: &Caller,
    ) -> Result<Result<Vec<i64>, AuthError>, Unreadable> {
        match reader.check_rights(caller, &self) {
            Ok(()) => Ok(Ok(self.0)),
            Err(Unreadable::Rejected(Rejection::Auth(refusal))) => Ok(Err(refusal)),
            Err(unreadable) => Err(unreadable),
        }
    }
}

impl Needs for AllLeases {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        all.extend(self.0.iter().map(|id| Need::Lease(Access::Read, *id)));
    }
}

pub async fn leases(
    call: Call,
    _request: pb::LeaseLeasesRequest,
) -> Result<EncodedResponse, Status> {
    let caller = call.authorize(&Need::User).await?;
    let context = &call.worker.context;
    let expected_bytes = context.replica.leases.count() * LISTED_LEASE_BYTES;
    let memory = call.memory(Held::Responses).for_message(expected_bytes);
    let memory =
        memory.wait_for(expected_bytes.saturating_sub(UNCOUNTED_BYTES), Turn::Begins).await;
    let mut memory = memory.ok_or_else(status::overloaded)?;

    let header = Some(header::now(context));
    let list = async |source: SourceConnection| source.leases().await;
    let at_source = forward::ask(&call.worker, Kind::Read, list).await?;
    let all = AllLeases(at_source.unwrap_or_else(|| context.replica.leases.by_deadline()));

    let reader = context.replica.reader.clone();
    let check = move || all.into_ids_if_allowed(&reader, &caller);
    let pools = &context.admission.read_pools;
    // With auth, the check reads the keys of every lease.
    let has_auth = context.replica.status.auth().is_enabled();
    let rows = if has_auth { StoredRows::Many } else { StoredRows::None };
    let ids = pools.read_rows(rows, &pools.lists, Some(&call.record), check).await?;
    let ids = ids.map_err(|error| call.refuse(error))?;

    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    let response = EncodedResponse::of(&pb::LeaseLeasesResponse { header, leases });
    memory.resize(response.len());
    Ok(EncodedResponse { memory: Some(memory), ..response })
}
