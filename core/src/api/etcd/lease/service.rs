//! The handlers of LeaseGrant, LeaseRevoke and LeaseTimeToLive.
//!
//! The leader manages the deadlines of leases. A *standby* cluster, which copies a *source*
//! cluster, either forwards lease requests to the source or is read-only.

use metastore_domain::auth::{Caller, Need};
use metastore_domain::command::Access;
use metastore_domain::effects::Response;
use metastore_domain::lease::Leases;
use metastore_domain::lease::expiry::TimeToLive;
use metastore_domain::{Command, Rejection};
use metastore_messages::etcdserverpb as pb;
use rand::RngExt;
use tonic::Status;

use super::keys as lease_keys;
use crate::api::error::RequestError;
use crate::api::forward::{self, Kind, SourceConnection, Written};
use crate::api::leader::leases::{self, Question};
use crate::api::limits::MemoryKind;
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::api::worker::state::Worker;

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
        // A standby has forwarded the command, and relays the response of its source.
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
    let command = Command::LeaseRevoke { id: request.id, limit: Command::ALL_KEYS };
    let revision = forward::write(&call, command).await?.revision();
    let header = Some(header::at(&call.worker.context, revision));
    Ok(EncodedResponse::of(&pb::LeaseRevokeResponse { header }))
}

/// Renews or reads a lease where the leases are managed. Returns `None` if the lease does not
/// exist.
///
/// * A standby that forwards asks its source.
/// * A read-only standby reads the lease locally, and refuses renewals.
/// * Any other member asks the leader.
pub(super) async fn renew_or_read(
    worker: &Worker,
    caller: &Caller,
    id: i64,
    question: Question,
) -> Result<Option<TimeToLive>, Status> {
    let link = &worker.context.following.link;
    let is_renewal = question == Question::Renew;
    let ask_source = async |source: SourceConnection| match question {
        Question::Renew => Ok(link.renew(source, id).await?.map(TimeToLive::full)),
        Question::TimeToLive => source.time_to_live(id).await,
    };
    let kind = if is_renewal { Kind::Renewal } else { Kind::Read };
    loop {
        // This is `None` if the cluster does not forward.
        let source_response = forward::call_source(worker, kind, ask_source).await?;
        if let Some(found) = source_response {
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
    // `forward::linearize` fails on a read-only standby, which does not ask its source. Such a
    // standby only catches up with its own cluster.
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
    let without_keys = EncodedResponse::of(&pb::LeaseTimeToLiveResponse {
        header,
        id,
        ttl,
        granted_ttl,
        keys: Vec::new(),
    });
    if !request.keys {
        return Ok(without_keys);
    }
    let with_keys = append_keys(&call, caller, id, without_keys).await?;
    // A key may have been attached since the first check.
    call.authorize(&need).await?;
    Ok(with_keys)
}

/// Adds the keys of `lease` to `response`. If the lease has many keys, they are read in the thread
/// pool for lists, so that they do not delay other clients.
async fn append_keys(
    call: &Call,
    caller: Caller,
    lease: i64,
    response: EncodedResponse,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let pools = &context.admission.read_pools;

    let reader_for_estimate = reader.clone();
    let are_few = move || lease_keys::are_few(&reader_for_estimate, lease);
    let rows_to_read = pools.estimate_rows(Some(&call.record), are_few).await?;

    let memory = call.memory(MemoryKind::Responses);
    let append = move || Ok(lease_keys::append(response, reader, lease, caller, memory)?);
    pools.read_rows(rows_to_read, &pools.lists, Some(&call.record), append).await
}
