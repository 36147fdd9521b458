//! The RPCs by which the sidecar keeps the members equal to the pods of its StatefulSet. It decides
//! (`sidecar/src/kubernetes/scaling/policy.rs`); the leader checks each removal as it does an
//! operator's.

use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::siblings::Replicas;
use metastore_messages::admin as pb;
use metastore_messages::peer::MembersRequest;
use metastore_messages::peer::members_request::Kind;
use metastore_settings::harmless;
use tonic::Status;

use crate::api::auth::audit::Actor;
use crate::api::leader::members;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::{MemberStatus, Phase, Role};

/// Followers exchange no packets, and only measure their round trip every 2 s.
const CONTACT_MS: i64 = 5000;

/// `context` is `None` before the store is open.
pub(super) fn exchange(
    status: &MemberStatus,
    context: Option<&Context>,
    request: &pb::ScaleRequest,
) -> pb::ScaleResponse {
    let unknown = || Replicas::Unknown(harmless(&request.unknown_because));
    status.scale.update(|scale| {
        scale.replicas = Some(request.replicas.map_or_else(unknown, Replicas::Known));
        scale.may_stop = request.may_stop;
        // A rollback does not end the wait: the pod is deleted all the same.
        scale.is_outdated = scale.is_outdated.max(request.is_outdated);
    });
    let may_leave = status.scale.get().may_leave;
    pb::ScaleResponse {
        members: context.map(pods).unwrap_or_default(),
        is_leader: status.role() == Role::Leader,
        has_leader: status.leader() != 0,
        is_stopping: may_leave || status.phase() == Phase::Draining,
        may_leave,
    }
}

fn pods(context: &Context) -> Vec<pb::PodMember> {
    let (settings, now_ms) = (context.settings(), clock::monotonic_ms());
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

pub(super) async fn remove(worker: &Worker, id: u64) -> Result<pb::RemoveMemberResponse, Status> {
    let request = MembersRequest { kind: Kind::Remove.into(), id, ..MembersRequest::default() };
    let line = Actor::local("RemoveMember").changes(members::subject(&request));
    line.ended(members::change(worker, request, None).await)?;
    Ok(pb::RemoveMemberResponse {})
}
