//! Serves the RPCs with which a standby (a live copy of this cluster) takes over as the primary.
//!
//! The standby, called the successor, first calls `Describe` to learn of obstacles. With `HandOver`
//! it then submits a claim, which states what it has copied. If the claim is accepted, one log
//! entry makes this cluster a standby of the successor. `domain/src/role.rs` contains the rules.
//!
//! The operator reads the obstacles and the warnings at the successor. Their texts therefore call
//! the cluster that serves these RPCs "the source" or "it", and the successor "this cluster".

use metastore_domain::alarm::AlarmKind;
use metastore_domain::auth::Caller;
use metastore_domain::command::Follow;
use metastore_domain::role::{AuthVersion, Claim, HandOver, Phase, Standing, Successor};
use metastore_domain::{Command, Rejection};
use metastore_messages::failpoints::Failpoint;
use metastore_messages::source as pb;
use metastore_settings::Settings;
use tonic::Status;

use super::error::RequestError;
use super::leader::leases::{self, Question};
use super::status;
use super::wire::response::EncodedResponse;
use super::worker::call::Call;
use super::worker::state::Worker;
use crate::source::{FollowTarget, identify, standing};

/// Reports this cluster's role. Unless `check_for` is 0, it is the cluster id of a successor, and
/// the response also says what would prevent a hand-over, and what would go wrong afterwards.
pub(super) async fn describe(
    call: Call,
    request: pb::DescribeRequest,
) -> Result<EncodedResponse, Status> {
    let (obstacles, warnings) = match request.check_for {
        0 => (Vec::new(), Vec::new()),
        successor => (obstacles(&call.worker), warnings(&call.worker, successor).await),
    };
    // The description must reflect every acknowledged change of the role.
    call.linearize().await?;
    Ok(EncodedResponse::of(&pb::Description { warnings, ..description(&call.worker, obstacles) }))
}

/// Hands over to the successor unless there is an obstacle. If this cluster has handed over, now or
/// in an earlier call, the response includes its final revision and its leases.
pub(super) async fn hand_over(
    call: Call,
    request: pb::HandOverRequest,
) -> Result<EncodedResponse, Status> {
    let worker = &*call.worker;
    let replica = &call.worker.context.replica;
    let claim = parse_claim(&request, worker.context.identity.cluster_id)?;
    let obstacles = obstacles(worker);
    call.linearize().await?;
    if obstacles.is_empty() && !replica.status.is_standby() {
        Failpoint::BeforeHandOver.reach();
        propose(&call, claim).await?;
        Failpoint::AfterHandOver.reach();
    }
    let description = description(worker, obstacles);
    let has_handed_over = standing(&description, claim.successor) == Standing::HandedOver;
    let mut response =
        pb::HandOverResponse { description: Some(description), ..Default::default() };
    if has_handed_over {
        confirm_renewals_ended(worker).await?;
        response.revision = replica.status.visible_revision();
        response.compacted = replica.status.compacted();
        (response.lease_ids, response.lease_ttls) = replica.leases.granted_ttls();
    }
    Ok(EncodedResponse::of(&response))
}

/// Extracts the claim. `hand_overs` and `source_hand_overs` count how often the successor and this
/// cluster have handed over before.
fn parse_claim(request: &pb::HandOverRequest, own_cluster_id: u64) -> Result<Claim, Status> {
    let pb::Successor { cluster_id, hand_overs } = request.successor.unwrap_or_default();
    if cluster_id == 0 || cluster_id == own_cluster_id {
        return Err(Status::invalid_argument("metastore: the successor must be another cluster"));
    }
    let auth_version =
        AuthVersion { is_enabled: request.is_auth_enabled, revision: request.auth_revision };
    let &pb::HandOverRequest { source_hand_overs, revision, .. } = request;
    Ok(Claim {
        successor: Successor { cluster_id, hand_overs },
        source_hand_overs,
        revision,
        auth_version,
    })
}

/// Proposes the hand-over and waits until it is applied. A claim that is rejected as out of order
/// is not an error: the caller reads the result from the description.
async fn propose(call: &Call, claim: Claim) -> Result<(), Status> {
    let audit_line =
        call.actor().begin_change(format!("successor {:x}", claim.successor.cluster_id));
    match audit_line.finish(call.propose(Command::Follow(Follow::HandOver(claim))).await) {
        Ok(_) | Err(RequestError::Rejected(Rejection::OutOfOrder)) => Ok(()),
        Err(other) => Err(other.into()),
    }
}

/// Returns when the leader has applied the hand-over too, and so refuses calls about leases.
async fn confirm_renewals_ended(worker: &Worker) -> Result<(), Status> {
    // Any lease call shows whether the leader refuses them, so read the lease 0, which cannot
    // exist.
    match leases::ask(worker, &Caller::Member, 0, Question::TimeToLive).await {
        Err(RequestError::Rejected(Rejection::Standby)) => Ok(()),
        Err(other) => Err(other.into()),
        Ok(_lease) => Err(status::unexpected()),
    }
}

/// Describes this cluster's role and its newest hand-over. The caller adds any warnings.
fn description(worker: &Worker, obstacles: Vec<String>) -> pb::Description {
    let settings = worker.context.settings();
    let member_status = &worker.context.replica.status;
    let standby = member_status.standby();
    let hand_over = member_status.state().hand_over;
    let successor = |Successor { cluster_id, hand_overs }| pb::Successor { cluster_id, hand_overs };
    pb::Description {
        standby_of: standby.map_or(0, |standby| standby.source_cluster_id),
        successor: hand_over.map(|hand_over| successor(hand_over.successor)),
        hand_overs: HandOver::count_of(hand_over),
        obstacles,
        warnings: Vec::new(),
        // If this data comes from etcd, this is the revision to which etcdutl had bumped that etcd.
        source_bump: member_status.state().take_over.and_then(|it| it.source_bump).unwrap_or(0),
        // A deposed leader may still renew leases for this long.
        renewal_ms: u64::try_from(settings.raft.election_timeout.as_millis()).unwrap_or(u64::MAX),
    }
}

/// The reasons why this cluster cannot hand over now.
fn obstacles(worker: &Worker) -> Vec<String> {
    let member_status = &worker.context.replica.status;
    let mut obstacles = Vec::new();
    if member_status.has_alarm(AlarmKind::Corrupt) {
        obstacles.push("the source has the alarm CORRUPT; repair it first".to_owned());
    }
    if member_status.state().take_over_is(Phase::Settling) {
        let text = "the source has not finished its own take-over; run the command again";
        obstacles.push(text.to_owned());
    }
    obstacles
}

/// Checks whether this member could follow `successor` and forward writes to it after a hand-over.
/// Returns a warning for the operator if it could not.
async fn warnings(worker: &Worker, successor: u64) -> Vec<String> {
    let settings = worker.context.settings().clone();
    let warning = match reason_not_to_follow(worker, &settings, successor).await {
        Some(why) => {
            format!("It would not follow this cluster, and its clients would get errors: {why}.")
        }
        None if settings.open_standby_finding().is_some()
            && !worker.context.replica.status.auth().is_enabled() =>
        {
            "It would refuse its clients on other hosts, because it presents a certificate to this \
             cluster, and requires none from them."
                .to_owned()
        }
        None if settings.follow.forward => return Vec::new(),
        None => {
            "It would refuse its clients' writes, because it lacks METASTORE_FOLLOW_FORWARD=true."
                .to_owned()
        }
    };
    vec![warning]
}

/// Returns why this member would not follow `successor` after a hand-over, or `None` if it would.
async fn reason_not_to_follow(
    worker: &Worker,
    settings: &Settings,
    successor: u64,
) -> Option<String> {
    let context = &worker.context;
    // `identify` asks which cluster is at the URLs of this member's METASTORE_FOLLOW.
    match identify(settings, context.identity.cluster_id).await {
        FollowTarget::Standby(id) if id == successor => {
            let is_full = context.replica.status.has_alarm(AlarmKind::NoSpace);
            is_full.then(|| "it has the alarm NOSPACE".to_owned())
        }
        FollowTarget::Standby(id) | FollowTarget::Primary(id) => {
            Some(format!("METASTORE_FOLLOW names the cluster {id:x}"))
        }
        FollowTarget::Neither(why) => Some(why),
    }
}
