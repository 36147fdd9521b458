//! The leader's side of a membership change: it checks the request against the rules in
//! `domain/src/cluster/admission.rs`, and proposes the changes that they return.
//!
//! An *applicant* is a new process that asks to become a member with the request `Join`.

use std::time::Duration;

use metastore_domain::cluster::admission::{Admitted, Refusal, Request};
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::{Command, Rejection};
use metastore_messages::peer::members_request::Kind;
use metastore_messages::peer::{Expiry, MembersRequest, MembersResponse};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::applicants::{URLS_MAX, applicant, check_reachable};
use super::client;
use super::transfers::transfer_to_best;
use crate::api::auth::audit::Actor;
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::transport::may_lead_to_original_cluster;
use crate::api::worker::context::Context;
use crate::api::worker::proposals::{AS_MEMBER, ProposeOptions};
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::Unavailable;

/// The pause before the progress of a lagging learner is checked again.
const LEARNER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Makes the change. This member must lead.
pub async fn change_as_leader(
    worker: &Worker,
    request: MembersRequest,
) -> Result<MembersResponse, RequestError> {
    let context = &worker.context;
    let deadline = request.expiry.map(|expiry| deadline_of(context, expiry)).transpose()?;
    if matches!(request.kind(), Kind::Add | Kind::Join) {
        check_no_member_of_original(context, &request)?;
    }
    // An applicant takes or replaces the member at its URLs, so it must first answer there. That
    // can take seconds, so it follows a trial admission, and precedes the lock.
    if request.kind() == Kind::Join {
        admit_or_step_down(context, &request).await?;
        check_reachable(&request).await?;
    }
    // Changes run one at a time, because each must be checked against the result of the previous
    // one.
    let one_at_a_time = timeout(context.request_timeout(), context.changing_members.lock()).await;
    let _guard = one_at_a_time.map_err(|_late| Unavailable::TimedOut)?;
    let Admitted { id, changes, adds_applicant } = admit_or_step_down(context, &request).await?;
    if adds_applicant {
        warn_if_replacing_member(context, &request);
    }
    propose_and_audit(worker, &request, changes, deadline).await?;
    Ok(members_response(context, id))
}

fn warn_if_replacing_member(context: &Context, request: &MembersRequest) {
    if context.replica.status.members().iter().any(|member| member.is_at(&request.peer_urls)) {
        tracing::warn!(
            urls = request.peer_urls.join(","),
            "a member has lost its data: a new member at the same URL replaces it"
        );
    }
}

/// Converts the expiry of a request, which is a time on the leader's clock in one term, to a
/// deadline. Fails if the term has changed or the time has passed.
pub(super) fn deadline_of(context: &Context, expiry: Expiry) -> Result<Instant, RequestError> {
    if expiry.term != context.replica.status.term() {
        return Err(RequestError::NotLeader);
    }
    let left_ms = expiry.at.saturating_sub(clock::monotonic_ms());
    let left =
        Duration::from_millis(u64::try_from(left_ms).map_err(|_late| Unavailable::TimedOut)?);
    Ok(Instant::now() + left.min(context.request_timeout()))
}

/// Proposes `changes` in order. Only a join is audited here: other requests are audited by the
/// member that the client called.
async fn propose_and_audit(
    worker: &Worker,
    request: &MembersRequest,
    changes: Vec<MemberChange>,
    deadline: Option<Instant>,
) -> Result<(), RequestError> {
    let is_audited = request.kind() == Kind::Join && !changes.is_empty();
    let audit_line = is_audited.then(|| Actor::local("Join").begin_change(subject(request)));
    let proposed = propose(worker, request, changes, deadline).await;
    match audit_line {
        Some(audit_line) => audit_line.finish(proposed),
        None => proposed,
    }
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
async fn admit_or_step_down(
    context: &Context,
    request: &MembersRequest,
) -> Result<Admitted, RequestError> {
    let id = request.id;
    let peer_urls = request.peer_urls.clone();
    let requested = match request.kind() {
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
    let recheck_until = Instant::now() + 2 * context.settings().raft.heartbeat_interval;
    loop {
        let own_id = context.identity.member_id;
        // The roster is the leader's knowledge of the members. It is missing unless this member
        // leads and has applied all membership changes in its log.
        let roster = context.replica.status.roster(own_id, |id| context.is_connected(id));
        let admission = roster.ok_or(RequestError::NotLeader)?.admit(requested.clone());
        match admission {
            Err(Refusal::LearnerBehind) if Instant::now() < recheck_until => {
                sleep(LEARNER_POLL_INTERVAL).await;
            }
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

/// The response to a successful change of the member `id`. A joining member fetches its snapshot
/// from `leader_urls`. These are the URLs of the member that responds, which is usually the leader.
pub(super) fn members_response(context: &Context, id: u64) -> MembersResponse {
    let own_id = context.identity.member_id;
    let members = context.replica.status.members();
    // The list of members may still have the old URLs of this member, so its settings come first.
    let mut leader_urls = context.settings().member.advertise_peer_urls.clone();
    if let Some(listed) = members.iter().find(|member| member.id == own_id) {
        leader_urls.extend_from_slice(&listed.peer_urls);
    }
    MembersResponse { id, cluster_id: context.identity.cluster_id, leader_urls, is_needed: false }
}

/// Refuses a new member that could contact another cluster.
///
/// If this cluster runs on copies of data directories, its member list may still contain members of
/// the *original* cluster, from which they were copied. A new member dials each listed URL, so it
/// would contact the original. Pods are exempt, because a new pod dials only its own StatefulSet.
fn check_no_member_of_original(
    context: &Context,
    request: &MembersRequest,
) -> Result<(), RequestError> {
    let former_urls = context.peers.former_urls();
    let members = context.replica.status.members();
    let settings = context.settings();
    if settings.pod.is_some() {
        return Ok(());
    }
    let others = members.iter().filter(|member| member.id != context.identity.member_id);
    let mut absent =
        others.filter(|other| !context.is_connected(other.id) && !other.is_at(&request.peer_urls));
    let may_lead_to_original = |url| may_lead_to_original_cluster(url, &former_urls, &settings);
    let original = absent.find(|member| member.peer_urls.iter().any(may_lead_to_original));
    let Some(Member { id, .. }) = original else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "the leader has a new URL and may be a copy, and the member {id:x} is not connected to it; \
         start that member, or run etcdctl member remove {id:x}"
    ))
    .into())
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
