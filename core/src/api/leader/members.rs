//! Changes the cluster's membership. Any member accepts a request and forwards it to the leader,
//! which carries it out.
//!
//! Besides etcd's changes there is `Join`, with which a new process (the *applicant*) asks to
//! become a member, possibly in place of a member that has lost its data. This file forwards,
//! retries and proposes. The rules are in `domain/src/cluster/admission.rs` and
//! `domain/src/vacancy.rs`, where the simulator runs them.

use std::collections::BTreeMap;
use std::time::Duration;

use metastore_domain::cluster::admission::{Admitted, Applicant, Refusal, Request};
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::{Command, Rejection};
use metastore_messages::peer::members_request::Kind;
use metastore_messages::peer::{Expiry, Introduction, MembersRequest, MembersResponse};
use metastore_settings::PodSettings;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use super::client;
use super::transfers::transfer_to_best;
use crate::api::auth::audit::Actor;
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::transport::{
    RESPONSE_TIMEOUT, call_with_timeout, handshake, may_lead_to_original_cluster, peer_errors,
};
use crate::api::worker::context::Context;
use crate::api::worker::proposals::{AS_MEMBER, ProposeOptions};
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::{Role, Unavailable};
use crate::rpc::connect::{is_transport_failure, was_never_sent};
use crate::rpc::names::have_same_address;

/// The pause before the next leader is asked.
const RETRY: Duration = Duration::from_millis(50);
/// Only this many peer URLs of a member or an applicant are tried or logged.
const URLS_MAX: usize = 4;
/// This bit is set in each random member id, so that the id cannot be mistaken for a small number.
const ID_BIT: u64 = 1 << 63;

/// Has the leader make the change, and retries if the leader changes. The change does not enter the
/// log after `deadline`.
pub async fn change(
    worker: &Worker,
    mut request: MembersRequest,
    deadline: Option<Instant>,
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
    let until = Instant::now() + context.request_timeout();
    let expires_ms = proposal_expiry_ms(context, &request, until, deadline)?;
    // Whether an earlier attempt may have made the change although it returned an error.
    let mut may_be_done = false;
    loop {
        if request.kind() == Kind::Join
            && let Some(id) = fill_vacancy(context, &applicant(context, &request)).await
        {
            return Ok(MembersResponse { is_needed: true, ..members_response(context, id) });
        }
        let result = attempt_change(worker, &mut request, expires_ms, until).await;
        match result {
            // An earlier attempt made the change, but its response was lost.
            Err(refused) if may_be_done && means_already_done(&refused, request.kind()) => {
                return Ok(members_response(context, request.id));
            }
            Err(refused) if Instant::now() < until && is_retryable(&refused) => {
                let had_no_effect = matches!(
                    refused,
                    RequestError::NotLeader | RequestError::Unavailable(Unavailable::NoLeader)
                );
                may_be_done |= !had_no_effect;
                // An update is not repeated, because it could undo a later update. The other kinds
                // of change take effect only once.
                if may_be_done && request.kind() == Kind::Update {
                    return Err(refused);
                }
                sleep(RETRY).await;
            }
            // These errors would claim that the change has not been made, but an earlier attempt
            // may have made it. A timeout tells the client that the outcome is unknown.
            Err(refused)
                if may_be_done
                    && (is_retryable(&refused) || matches!(refused, RequestError::Unhealthy)) =>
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
/// * half an election timeout before `until`, when this member stops waiting for the result;
/// * the deadline of the client;
/// * the expiry in the request, which a join has if another member has forwarded it.
fn proposal_expiry_ms(
    context: &Context,
    request: &MembersRequest,
    until: Instant,
    client_deadline: Option<Instant>,
) -> Result<i64, RequestError> {
    let mut expires = until - context.settings().raft.election_timeout / 2;
    if let Some(client_deadline) = client_deadline {
        expires = expires.min(client_deadline);
    }
    if let Some(forwarded) = request.expiry {
        expires = expires.min(deadline_of(context, forwarded)?);
    }
    Ok(clock::monotonic_ms_at(expires.into_std()))
}

/// Asks the current leader once, which may be this member. Stores `expires_ms` in the request as a
/// time on that leader's clock. Another member's response is awaited until `until`.
async fn attempt_change(
    worker: &Worker,
    request: &mut MembersRequest,
    expires_ms: i64,
    until: Instant,
) -> Result<MembersResponse, RequestError> {
    let context = &worker.context;
    let status = &context.replica.status;
    if status.role() == Role::Leader {
        request.expiry = Some(Expiry { term: status.term(), at: expires_ms });
        return change_as_leader(worker, request.clone()).await;
    }
    let mut leader = context.peers.client(status.leader()).ok_or(Unavailable::NoLeader)?;
    request.expiry =
        status.leader_clock().map(|clock| Expiry { term: clock.term, at: clock.at(expires_ms) });
    let answered = timeout_at(until, leader.members(request.clone())).await;
    match answered.map_err(|_late| Unavailable::TimedOut)? {
        Ok(response) => Ok(response.into_inner()),
        Err(error) if was_never_sent(&error) => Err(Unavailable::NoLeader.into()),
        Err(error) if is_transport_failure(&error) => Err(Unavailable::ConnectionLost.into()),
        Err(error) => Err(peer_errors::decode(error)),
    }
}

/// Finds the member that is listed at one of `urls` under another spelling, such as a host name
/// instead of an IP address, and returns its peer URLs. Returns `None` if there is no such member,
/// or if a member is listed at one of `urls` exactly.
async fn listed_alias(members: &[Member], urls: &[String]) -> Option<Vec<String>> {
    if members.iter().any(|member| member.is_at(urls)) {
        return None;
    }
    let mut comparisons = JoinSet::new();
    for member in members {
        for listed in member.peer_urls.iter().take(URLS_MAX) {
            for url in urls.iter().take(URLS_MAX) {
                let listed = listed.clone();
                let url = url.clone();
                let member_urls = member.peer_urls.clone();
                comparisons.spawn(async move {
                    have_same_address(&listed, &url).await.then_some(member_urls)
                });
            }
        }
    }
    // The DNS lookups continue after this timeout, and the applicant repeats its request.
    let until = Instant::now() + RESPONSE_TIMEOUT;
    loop {
        let Ok(Some(compared)) = timeout_at(until, comparisons.join_next()).await else {
            return None;
        };
        if let Ok(Some(found)) = compared {
            return Some(found);
        }
    }
}

/// What a request is about, for its audit line.
pub fn subject(request: &MembersRequest) -> String {
    let mut words = vec!["member".to_owned()];
    if request.id != 0 {
        words.push(format!("{:x}", request.id));
    }
    for url in request.peer_urls.iter().take(URLS_MAX) {
        words.push(format!("at {url:.256}"));
    }
    words.join(" ")
}

/// Whether the error means that the change is made already: the member is gone, or is a voter.
fn means_already_done(refused: &RequestError, kind: Kind) -> bool {
    matches!(
        (kind, refused),
        (Kind::Remove, RequestError::Rejected(Rejection::MemberNotFound))
            | (Kind::Promote, RequestError::Rejected(Rejection::NotLearner))
    )
}

/// Whether the error may come from a lost or changed leader, so that a retry may succeed.
fn is_retryable(refused: &RequestError) -> bool {
    match refused {
        RequestError::NotLeader => true,
        RequestError::Unavailable(unavailable) => *unavailable != Unavailable::Overloaded,
        RequestError::Other(status) => status.code() == Code::Unavailable,
        RequestError::Rejected(_) | RequestError::Unhealthy => false,
    }
}

/// Makes the change. This member must lead.
pub async fn change_as_leader(
    worker: &Worker,
    request: MembersRequest,
) -> Result<MembersResponse, RequestError> {
    let context = &worker.context;
    let deadline = request.expiry.map(|expiry| deadline_of(context, expiry)).transpose()?;
    if matches!(request.kind(), Kind::Add | Kind::Join) {
        check_no_original(context, &request)?;
    }
    // An applicant that replaces a member must first answer at its URLs. That can take seconds, so
    // it is checked before the lock is taken.
    let mut was_presence_checked = false;
    if request.kind() == Kind::Join {
        let admitted = admit(context, &request).await?;
        if admitted.adds_applicant {
            check_present(&request).await?;
            was_presence_checked = true;
        }
    }
    // Changes run one at a time, because each must be checked against the result of the previous
    // one.
    let one_at_a_time = timeout(context.request_timeout(), context.changing_members.lock()).await;
    let _guard = one_at_a_time.map_err(|_late| Unavailable::TimedOut)?;
    let Admitted { id, changes, adds_applicant } = admit(context, &request).await?;
    if adds_applicant {
        if !was_presence_checked {
            // The list has changed meanwhile. `NotLeader` makes the caller ask again.
            return Err(RequestError::NotLeader);
        }
        if context.replica.status.members().iter().any(|member| member.is_at(&request.peer_urls)) {
            tracing::warn!(
                urls = request.peer_urls.join(","),
                "a member has lost its data: a new member at the same URL replaces it"
            );
        }
    }
    // Only a join is audited here. Other changes are audited by the member that the client called.
    let is_audited = request.kind() == Kind::Join && !changes.is_empty();
    let audit_line = is_audited.then(|| Actor::local("Join").begin_change(subject(&request)));
    let proposed = propose(worker, &request, changes, deadline).await;
    match audit_line {
        Some(audit_line) => audit_line.finish(proposed)?,
        None => proposed?,
    }
    Ok(members_response(context, id))
}

/// Converts the expiry of a request, which is a time on the leader's clock in one term, to a
/// deadline. Fails if the term has changed or the time has passed.
fn deadline_of(context: &Context, expiry: Expiry) -> Result<Instant, RequestError> {
    if expiry.term != context.replica.status.term() {
        return Err(RequestError::NotLeader);
    }
    let left_ms = expiry.at.saturating_sub(clock::monotonic_ms());
    let left =
        Duration::from_millis(u64::try_from(left_ms).map_err(|_late| Unavailable::TimedOut)?);
    Ok(Instant::now() + left.min(context.request_timeout()))
}

async fn propose(
    worker: &Worker,
    request: &MembersRequest,
    changes: Vec<MemberChange>,
    deadline: Option<Instant>,
) -> Result<(), RequestError> {
    for change in changes {
        let caller = client::from_wire(request.client.as_ref());
        let command = Command::ChangeMember(change);
        worker.propose(command, ProposeOptions { caller, deadline, ..AS_MEMBER }).await?;
    }
    Ok(())
}

/// Checks the request against the rules of membership, and returns the changes to propose. If the
/// request removes the leader, this transfers the leadership and fails with `NotLeader`.
async fn admit(context: &Context, request: &MembersRequest) -> Result<Admitted, RequestError> {
    let id = request.id;
    let peer_urls = request.peer_urls.clone();
    let change = match request.kind() {
        Kind::Add => Request::Add { id, peer_urls, is_learner: request.is_learner },
        Kind::Promote => Request::Promote { id },
        Kind::Remove => Request::Remove { id },
        Kind::Update => Request::Update { id, peer_urls },
        Kind::Join => Request::Join(applicant(context, request)),
        Kind::Unspecified => {
            return Err(Status::invalid_argument("unknown change of members").into());
        }
    };
    // A learner that seems to be behind is checked again for two heartbeats, because the known
    // progress of the followers dates from the last tick.
    let until = Instant::now() + 2 * context.settings().raft.heartbeat_interval;
    loop {
        let own_id = context.identity.member_id;
        let roster = context.replica.status.roster(own_id, |id| context.is_connected(id));
        match roster.ok_or(RequestError::NotLeader)?.admit(change.clone()) {
            Err(Refusal::LearnerBehind) if Instant::now() < until => sleep(RETRY).await,
            Err(refusal) => {
                if refusal == Refusal::RemovesLeader {
                    // The caller asks again, whichever member leads then.
                    drop(transfer_to_best(context).await);
                }
                return Err(refusal_error(refusal, request));
            }
            Ok(admitted) => return Ok(admitted),
        }
    }
}

fn applicant(context: &Context, request: &MembersRequest) -> Applicant {
    let peer_urls = request.peer_urls.clone();
    // The cluster grows by itself only for a pod of its own StatefulSet. A pod of another
    // StatefulSet can reach this member through a reused IP address.
    let is_sibling = |pod: &PodSettings| pod.manage_members && pod.ordinal_at(&peer_urls).is_some();
    let is_wanted = request.is_wanted && context.settings().pod.as_ref().is_some_and(is_sibling);
    Applicant { id: request.id, peer_urls, incarnation: request.volume, is_wanted }
}

fn refusal_error(refusal: Refusal, request: &MembersRequest) -> RequestError {
    let urls = request.peer_urls.join(",");
    match refusal {
        Refusal::Unhealthy => RequestError::Unhealthy,
        Refusal::TooFewStarted => status::TOO_FEW_STARTED.into(),
        Refusal::NotFound => Rejection::MemberNotFound.into(),
        Refusal::LearnerBehind => status::LEARNER_NOT_READY.into(),
        Refusal::RemovesLeader => RequestError::NotLeader,
        Refusal::NotAnnounced => Status::failed_precondition(format!(
            "the cluster has no member at {urls}; announce it: etcdctl member add NAME --peer-urls={urls}"
        )).into(),
        Refusal::Busy(other) => Status::failed_precondition(format!(
            "the member at {other} is joining, and new members join one at a time"
        )).into(),
        Refusal::TooManyVoters => Rejection::TooManyVoters.into(),
        Refusal::Alive(name) => Status::failed_precondition(format!(
            "the member {name} at the same URL is alive; give each member a URL of its own"
        )).into(),
    }
}

fn members_response(context: &Context, id: u64) -> MembersResponse {
    let own_id = context.identity.member_id;
    let members = context.replica.status.members();
    // The list of members may still have the old URLs of this member, so its settings come first.
    let mut leader_urls = context.settings().member.advertise_peer_urls.clone();
    if let Some(listed) = members.iter().find(|member| member.id == own_id) {
        leader_urls.extend_from_slice(&listed.peer_urls);
    }
    MembersResponse { id, cluster_id: context.identity.cluster_id, leader_urls, is_needed: false }
}

/// Returns the member id that the applicant may take even though the cluster has no leader, if
/// enough voters confirm that. A *vacancy* is a voter that was added to the member list but has
/// never started, and without which the cluster may lack a quorum.
async fn fill_vacancy(context: &Context, applicant: &Applicant) -> Option<u64> {
    let status = &context.replica.status;
    let vacancy =
        status.vacancy().filter(|vacancy| vacancy.is_for(applicant, &status.members()))?;
    let mut calls = JoinSet::new();
    let others = vacancy.voters.iter().filter(|id| **id != vacancy.id);
    for mut voter in others.filter_map(|id| context.peers.client(*id)) {
        calls.spawn(async move {
            call_with_timeout(RESPONSE_TIMEOUT, voter.meet(Introduction::default())).await
        });
    }
    let mut log_ends = BTreeMap::from([(context.identity.member_id, status.log_end())]);
    while !vacancy.is_confirmed(&log_ends) {
        // The vacancy stays unconfirmed if all calls have ended.
        let joined = calls.join_next().await?;
        if let Ok(Ok(response)) = joined {
            // Earlier releases report neither their id nor the end of their log.
            log_ends.insert(response.member_id, (response.last_term, response.last_index));
        }
    }
    Some(vacancy.id)
}

/// Refuses a new member if this cluster may run on copied data directories and still lists a member
/// of the original cluster. A new member dials each listed URL, so it would contact the original.
fn check_no_original(context: &Context, request: &MembersRequest) -> Result<(), RequestError> {
    let former = context.peers.former_urls();
    let members = context.replica.status.members();
    let settings = context.settings();
    let others = members.iter().filter(|member| member.id != context.identity.member_id);
    let mut absent =
        others.filter(|other| !context.is_connected(other.id) && !other.is_at(&request.peer_urls));
    // A new pod dials only the pods of its StatefulSet.
    let is_of_original =
        |url| settings.pod.is_none() && may_lead_to_original_cluster(url, &former, &settings);
    let original = absent.find(|member| member.peer_urls.iter().any(is_of_original));
    let Some(Member { id, .. }) = original else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "the leader has a new URL and may be a copy, and the member {id:x} is not connected to it; \
         start that member, or run etcdctl member remove {id:x}"
    ))
    .into())
}

/// Checks that the applicant answers at one of its peer URLs. It is recognized by `volume`, the
/// random id of its data directory.
async fn check_present(request: &MembersRequest) -> Result<(), RequestError> {
    let mut why = String::new();
    for url in request.peer_urls.iter().take(URLS_MAX) {
        why = match handshake(url, Introduction::default()).await {
            Ok(response) if response.volume == request.volume => return Ok(()),
            Ok(_other) => "another process answers there".to_owned(),
            Err(error) => error.to_string(),
        };
    }
    let urls = request.peer_urls.join(",");
    Err(Status::failed_precondition(format!(
        "the leader does not reach the new member at {urls} ({why}); check its peer URLs and the firewall"
    )).into())
}
