//! Changes the cluster's membership. Any member accepts a request, forwards it to the leader, and
//! retries if the leader changes. `member_changes.rs` is the leader's side.
//!
//! Besides etcd's changes there is `Join`, with which a new process (the *applicant*) asks to
//! become a member, possibly in place of a member that has lost its data (`applicants.rs`).

use std::time::Duration;

use metastore_domain::Rejection;
use metastore_messages::peer::members_request::Kind;
use metastore_messages::peer::{Expiry, MembersRequest, MembersResponse};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use super::applicants::{applicant, check_reachable, confirm_vacancy, listed_alias};
pub use super::member_changes::{change_as_leader, subject};
use super::member_changes::{deadline_of, members_response};
use crate::api::error::RequestError;
use crate::api::transport::peer_errors;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::{Role, Unavailable};
use crate::rpc::connect::{is_transport_failure, was_never_sent};

/// The pause before the next leader is asked.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// This bit is set in each random member id, so that the id cannot be mistaken for a small number.
const ID_BIT: u64 = 1 << 63;

/// Has the leader make the change, and retries if the leader changes. The change does not enter the
/// log after `client_deadline`.
pub async fn change(
    worker: &Worker,
    mut request: MembersRequest,
    client_deadline: Option<Instant>,
) -> Result<MembersResponse, RequestError> {
    let context = &worker.context;
    if matches!(request.kind(), Kind::Add | Kind::Join) && request.id == 0 {
        // The id is chosen before the retries, so that they add only one member.
        request.id = rand::random::<u64>() | ID_BIT;
    }
    // An applicant that is listed under another spelling of its address gets the listed URLs. This
    // is skipped for pods, because DNS may still map another pod's name to the applicant's address.
    if request.kind() == Kind::Join && context.settings().pod.is_none() {
        let members = context.replica.status.members();
        if let Some(listed) = listed_alias(&members, &request.peer_urls).await {
            request.peer_urls = listed;
        }
    }
    let give_up_at = Instant::now() + context.request_timeout();
    let expiry_ms = proposal_expiry_ms(context, &request, give_up_at, client_deadline)?;
    change_with_retries(worker, request, expiry_ms, give_up_at).await
}

/// Repeats [`attempt_change`] until it has a final result, or until `give_up_at`.
async fn change_with_retries(
    worker: &Worker,
    mut request: MembersRequest,
    expiry_ms: i64,
    give_up_at: Instant,
) -> Result<MembersResponse, RequestError> {
    let context = &worker.context;
    // Whether an earlier attempt may have made the change although it returned an error.
    let mut may_be_done = false;
    loop {
        // The cluster may be unable to elect a leader until the applicant takes the place of a
        // voter that has never started. No leader is asked then, and `is_needed` says so.
        if request.kind() == Kind::Join
            && let Some(id) = confirm_vacancy(context, &applicant(context, &request)).await
        {
            check_reachable(&request).await?;
            return Ok(MembersResponse { is_needed: true, ..members_response(context, id) });
        }
        let result = attempt_change(worker, &mut request, expiry_ms, give_up_at).await;
        match result {
            // An earlier attempt made the change, but its response was lost.
            Err(error) if may_be_done && means_already_done(&error, request.kind()) => {
                return Ok(members_response(context, request.id));
            }
            Err(error) if Instant::now() < give_up_at && is_retryable(&error) => {
                let had_no_effect = matches!(
                    error,
                    RequestError::NotLeader | RequestError::Unavailable(Unavailable::NoLeader)
                );
                may_be_done |= !had_no_effect;
                // An update is not repeated, because it could undo a later update. The other kinds
                // of change take effect only once.
                if may_be_done && request.kind() == Kind::Update {
                    return Err(error);
                }
                sleep(RETRY_PAUSE).await;
            }
            // These errors would claim that the change has not been made, but an earlier attempt
            // may have made it. A timeout tells the client that the outcome is unknown.
            Err(error)
                if may_be_done
                    && (is_retryable(&error) || matches!(error, RequestError::Unhealthy)) =>
            {
                return Err(Unavailable::TimedOut.into());
            }
            result => return result,
        }
    }
}

/// Returns the time on this member's monotonic clock after which the change must not enter the log.
/// It is the earliest of these:
///
/// * half an election timeout before `give_up_at`, when this member stops waiting for the result;
/// * the deadline of the client;
/// * the expiry in the request, which a join has if another member has forwarded it.
fn proposal_expiry_ms(
    context: &Context,
    request: &MembersRequest,
    give_up_at: Instant,
    client_deadline: Option<Instant>,
) -> Result<i64, RequestError> {
    let mut earliest = give_up_at - context.settings().raft.election_timeout / 2;
    if let Some(client_deadline) = client_deadline {
        earliest = earliest.min(client_deadline);
    }
    if let Some(forwarded) = request.expiry {
        earliest = earliest.min(deadline_of(context, forwarded)?);
    }
    Ok(clock::monotonic_ms_at(earliest.into_std()))
}

/// Asks the current leader once, which may be this member. Stores `expiry_ms` in the request as a
/// time on that leader's clock. Another member's response is awaited until `give_up_at`.
async fn attempt_change(
    worker: &Worker,
    request: &mut MembersRequest,
    expiry_ms: i64,
    give_up_at: Instant,
) -> Result<MembersResponse, RequestError> {
    let context = &worker.context;
    let status = &context.replica.status;
    if status.role() == Role::Leader {
        request.expiry = Some(Expiry { term: status.term(), at: expiry_ms });
        return change_as_leader(worker, request.clone()).await;
    }
    let mut leader = context.peers.client(status.leader()).ok_or(Unavailable::NoLeader)?;
    request.expiry =
        status.leader_clock().map(|clock| Expiry { term: clock.term, at: clock.at(expiry_ms) });
    let answered = timeout_at(give_up_at, leader.members(request.clone())).await;
    match answered.map_err(|_late| Unavailable::TimedOut)? {
        Ok(response) => Ok(response.into_inner()),
        Err(error) if was_never_sent(&error) => Err(Unavailable::NoLeader.into()),
        Err(error) if is_transport_failure(&error) => Err(Unavailable::ConnectionLost.into()),
        Err(error) => Err(peer_errors::decode(error)),
    }
}

/// Whether the error means that the change is made already: the member is gone, or is a voter.
fn means_already_done(error: &RequestError, kind: Kind) -> bool {
    matches!(
        (kind, error),
        (Kind::Remove, RequestError::Rejected(Rejection::MemberNotFound))
            | (Kind::Promote, RequestError::Rejected(Rejection::NotLearner))
    )
}

/// Whether the error may come from a lost or changed leader, so that a retry may succeed.
fn is_retryable(error: &RequestError) -> bool {
    match error {
        RequestError::NotLeader => true,
        RequestError::Unavailable(unavailable) => *unavailable != Unavailable::Overloaded,
        RequestError::Other(status) => status.code() == Code::Unavailable,
        RequestError::Rejected(_) | RequestError::Unhealthy => false,
    }
}
