//! The handlers of the services Lock and Election.
//!
//! The keys under the name of a lock or an election form a queue, in the order of their creation.
//! The first key holds the lock, or leads. A `Place` is a key with its create revision. As in etcd,
//! most errors are sent with the code Unknown, which `to_lock_error` sets.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use metastore_domain::Command;
use metastore_domain::auth::Need;
use metastore_domain::command::Access;
use metastore_domain::kv::key::detached;
use metastore_domain::lease::locks::{Place, commands};
use metastore_messages::{v3electionpb, v3lockpb};
use tonic::Status;

use super::calls::{self, to_lock_error};
use super::observer::{self, Observer};
use super::waiter::{self, Granted, Request};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::call::Call;
use crate::api::worker::header;

pub async fn lock(call: Call, request: v3lockpb::LockRequest) -> Result<EncodedResponse, Status> {
    let v3lockpb::LockRequest { name, lease } = request;
    let request = Request { name, lease, value: None, error_if_deleted: status::SESSION_EXPIRED };
    let call = Arc::new(call);
    let Granted { place, granted_at, .. } =
        waiter::acquire(&call, request).await.map_err(to_lock_error)?;
    let header = Some(header::at(&call.worker.context, granted_at));
    Ok(EncodedResponse::of(&v3lockpb::LockResponse { header, key: place.key }))
}

/// As in etcd, this deletes any key that the caller may delete, and a missing key is no error.
pub async fn unlock(
    call: Call,
    request: v3lockpb::UnlockRequest,
) -> Result<EncodedResponse, Status> {
    if request.key.is_empty() {
        return Err(to_lock_error(status::EMPTY_KEY.into()));
    }
    calls::check_size(&call, request.key.len()).map_err(to_lock_error)?;
    let command = Command::DeleteRange(commands::delete(request.key));
    let revision = calls::write(&call, command).await.map_err(to_lock_error)?.revision();
    let header = Some(header::at(&call.worker.context, revision));
    Ok(EncodedResponse::of(&v3lockpb::UnlockResponse { header }))
}

/// As in etcd, the header has the revision at which the candidate entered the queue.
pub async fn campaign(
    call: Call,
    request: v3electionpb::CampaignRequest,
) -> Result<EncodedResponse, Status> {
    let call = Arc::new(call);
    let name = detached(&request.name);
    let acquiring = waiter::acquire(&call, candidate(request));
    let Granted { place, lease, entered_at, .. } = acquiring.await.map_err(to_lock_error)?;
    Ok(EncodedResponse::of(&v3electionpb::CampaignResponse {
        header: Some(header::at(&call.worker.context, entered_at)),
        leader: Some(v3electionpb::LeaderKey { name, key: place.key, rev: place.create, lease }),
    }))
}

fn candidate(request: v3electionpb::CampaignRequest) -> Request {
    let v3electionpb::CampaignRequest { name, lease, value } = request;
    Request { name, lease, value: Some(value), error_if_deleted: status::NOT_ELECTED }
}

/// As in etcd, a candidate that still waits may change its value too.
pub async fn proclaim(
    call: Call,
    request: v3electionpb::ProclaimRequest,
) -> Result<EncodedResponse, Status> {
    let proclaiming = async {
        let (place, lease) = named_place(&call, request.leader, request.value.len())?;
        // Refuse the create revision 0. It would match a key that does not exist, so the
        // transaction would create that key.
        if place.create == 0 {
            call.authorize_write(&Need::Key(Access::ReadWrite, &place.key)).await?;
            return Err(Status::from(status::NOT_ELECTED));
        }
        let lease = calls::lease_or_new(&call, lease).await?;
        let txn = commands::proclaim(&place, request.value, lease);
        let decided = calls::propose(&call, txn).await?;
        if decided.has_succeeded { Ok(decided.revision) } else { Err(status::NOT_ELECTED.into()) }
    };
    let revision = proclaiming.await.map_err(to_lock_error)?;
    let header = Some(header::at(&call.worker.context, revision));
    Ok(EncodedResponse::of(&v3electionpb::ProclaimResponse { header }))
}

/// Gives up a candidate's place. The call also succeeds if the key is already gone.
pub async fn resign(
    call: Call,
    request: v3electionpb::ResignRequest,
) -> Result<EncodedResponse, Status> {
    let value_len = 0;
    let (place, _lease) = named_place(&call, request.leader, value_len).map_err(to_lock_error)?;
    let decided = calls::propose(&call, commands::resign(&place)).await.map_err(to_lock_error)?;
    let header = Some(header::at(&call.worker.context, decided.revision));
    Ok(EncodedResponse::of(&v3electionpb::ResignResponse { header }))
}

/// Validates the `LeaderKey` of a request, and returns its place and its lease. `value_len` is the
/// length of the value to be written, for the size check.
fn named_place(
    call: &Call,
    leader: Option<v3electionpb::LeaderKey>,
    value_len: usize,
) -> Result<(Place, i64), Status> {
    let v3electionpb::LeaderKey { key, rev, lease, name: _ } =
        leader.ok_or(status::NO_LEADER_KEY)?;
    if key.is_empty() {
        return Err(status::EMPTY_KEY.into());
    }
    // The transaction contains the key twice.
    calls::check_size(call, 2 * key.len() + value_len)?;
    Ok((Place { create: rev, key }, lease))
}

pub async fn leader(
    call: Call,
    request: v3electionpb::LeaderRequest,
) -> Result<EncodedResponse, Status> {
    let found = observer::leader(&call, &request.name).await.map_err(to_lock_error)?;
    Ok(found.ok_or(status::NONE_ELECTED)?)
}

/// Streams each change of the leader or its value. As in etcd, not even the response headers are
/// sent until there is a leader.
pub async fn observe(
    call: Call,
    request: v3electionpb::LeaderRequest,
) -> Result<ResponseStream, Status> {
    let mut observer = Observer::start(call, &request.name).await.map_err(to_lock_error)?;
    // Free the request before the wait. Its name keeps the whole request buffer in memory, and the
    // call is not charged for that.
    drop(request);
    let first = observer.next().await.map_err(to_lock_error)?;
    // The state becomes `None` after an error, which ends the stream.
    let later = stream::unfold(Some(observer), |observer| async {
        let mut observer = observer?;
        let next = observer.next().await.map_err(to_lock_error);
        let goes_on = next.is_ok();
        Some((next, goes_on.then_some(observer)))
    });
    Ok(Box::pin(stream::iter([Ok(first)]).chain(later)))
}
