//! The admin RPCs about this member's Kubernetes pod.
//!
//! The preStop hook calls `Drain`. It makes the member unready, and says whether the pod must keep
//! running because the quorum still needs it (`metastore_domain::cluster::rollout`). Only an
//! *outdated* pod, which is a pod that a rollout replaces, waits for the quorum.
//!
//! The sidecar calls `Scale` and `RemoveMember` to keep the member list equal to the pods of its
//! StatefulSet. The sidecar decides which member to remove
//! (`sidecar/src/kubernetes/scaling/policy.rs`), and the leader checks that removal like one
//! requested by an operator.

use std::time::Duration;

use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::rollout::{Decision, Facts, decide};
use metastore_domain::cluster::siblings::Replicas;
use metastore_messages::admin as pb;
use metastore_messages::peer::MembersRequest;
use metastore_messages::peer::members_request::Kind;
use metastore_settings::escape_unprintable;
use tonic::Status;

use super::stopping::{between, is_voter, other_voters};
use crate::api::auth::audit::Actor;
use crate::api::leader::members;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::{Drain, MemberStatus, Phase, Role};

/// A peer counts as connected if it was heard from within this time. Followers exchange no Raft
/// messages with each other, and only measure their round trip every 2 s.
const CONTACT_MS: i64 = 5000;

/// Serves `Drain`, which the hook repeats until `waits_for` in the response is empty. An empty
/// response therefore lets the pod stop. `context` is `None` before the store is open.
pub(super) fn drain(
    status: &MemberStatus,
    context: Option<&Context>,
    request: &pb::DrainRequest,
) -> pb::DrainResponse {
    if status.phase() == Phase::Serving {
        status.update(|state| state.phase = Phase::Draining);
    }
    // A member that has no open store, or is not draining, does not delay its pod.
    let lets_pod_stop = pb::DrainResponse::default;
    let Some(context) = context else { return lets_pod_stop() };
    if status.phase() != Phase::Draining {
        return lets_pod_stop();
    }
    let settings = context.settings();
    let now_ms = clock::monotonic_ms();
    // Without the settings of a pod, the member is not part of a StatefulSet's rollout.
    let Some(pod) = &settings.pod else { return lets_pod_stop() };

    // `status.scale` keeps the sidecar's last report, and the hook's progress between its calls.
    let recorded = status.scale.get();
    let first_call = Drain { began_at: now_ms, had_leader_at: now_ms, decision: None };
    let mut drain = recorded.drain.unwrap_or(first_call);
    if context.reaches_leader() {
        drain.had_leader_at = now_ms;
    }
    let decision = decide(&Facts {
        elapsed: between(drain.began_at, now_ms),
        limit: Duration::from_secs(request.wait_seconds),
        is_outdated: recorded.is_outdated,
        is_scaled_away: status.scale.is_scaled_away(pod.ordinal),
        is_voter: is_voter(context),
        leaderless_for: between(drain.had_leader_at, now_ms),
        others: other_voters(context, now_ms),
    });
    let waits_for = waits_for(&decision);
    if drain.decision.as_ref() != Some(&decision) {
        log_decision(&decision, &waits_for, status.scale.is_waiting());
    }
    status.scale.update(|scale| scale.drain = Some(Drain { decision: Some(decision), ..drain }));
    pb::DrainResponse { waits_for }
}

fn waits_for(decision: &Decision) -> String {
    match decision {
        Decision::Stop | Decision::TimedOut => String::new(),
        Decision::WaitForStatefulSet => "the sidecar to read the StatefulSet".to_owned(),
        Decision::WaitForLeader => "a leader".to_owned(),
        Decision::WaitForVoters(names) => format!("these members: {}", names.join(", ")),
    }
}

fn log_decision(decision: &Decision, waits_for: &str, was_waiting: bool) {
    match decision {
        Decision::WaitForLeader | Decision::WaitForVoters(_) => tracing::info!(
            "this pod is outdated, and keeps voting until the quorum can spare it; it waits for \
             {waits_for}"
        ),
        Decision::TimedOut => tracing::warn!(
            "the time limit of the preStop hook is over: this pod stops although the quorum needs it"
        ),
        Decision::Stop if was_waiting => tracing::info!("this pod no longer waits for the quorum"),
        Decision::Stop | Decision::WaitForStatefulSet => {}
    }
}

/// Serves `Scale`: records what the sidecar knows about the StatefulSet, and returns what core
/// knows about the members. `context` is `None` before the store is open.
pub(super) fn scale(
    status: &MemberStatus,
    context: Option<&Context>,
    request: &pb::ScaleRequest,
) -> pb::ScaleResponse {
    status.scale.update(|scale| {
        scale.replicas = Some(match request.replicas {
            Some(replicas) => Replicas::Known(replicas),
            None => Replicas::Unknown(escape_unprintable(&request.unknown_because)),
        });
        // The sidecar sets this if the pod stops but its member stays in the cluster.
        scale.may_stop = request.may_stop;
        // Once the pod is outdated, it stays so even if the rollout is reverted, because the pod is
        // deleted in either case. The order is `None` (unknown), `Some(false)`, `Some(true)`.
        scale.is_outdated = scale.is_outdated.max(request.is_outdated);
    });
    // Core sets this once its clients are gone, so that removing the member fails no request.
    let may_leave = status.scale.get().may_leave;
    pb::ScaleResponse {
        members: context.map(pod_members).unwrap_or_default(),
        is_leader: status.role() == Role::Leader,
        has_leader: status.leader() != 0,
        is_stopping: may_leave || status.phase() == Phase::Draining,
        may_leave,
    }
}

/// Returns the members whose peer URLs belong to a pod of this StatefulSet.
fn pod_members(context: &Context) -> Vec<pb::PodMember> {
    let settings = context.settings();
    let now_ms = clock::monotonic_ms();
    let pod = |member: &Member| {
        let ordinal = settings.pod.as_ref()?.ordinal_at(&member.peer_urls)?;
        let is_own = member.id == context.identity.member_id;
        let peer = context.peers.get(member.id);
        let is_connected = is_own
            || peer.is_some_and(|it| it.is_linked() && now_ms - it.contact_at() < CONTACT_MS);
        Some(pb::PodMember { id: member.id, ordinal, is_own, is_connected })
    };
    context.replica.status.members().iter().filter_map(pod).collect()
}

/// Serves `RemoveMember`, and records the change in the audit log.
pub(super) async fn remove_member(
    worker: &Worker,
    id: u64,
) -> Result<pb::RemoveMemberResponse, Status> {
    let request = MembersRequest { kind: Kind::Remove.into(), id, ..MembersRequest::default() };
    let audit_line = Actor::local("RemoveMember").begin_change(members::subject(&request));
    audit_line.finish(members::change(worker, request, None).await)?;
    Ok(pb::RemoveMemberResponse {})
}
