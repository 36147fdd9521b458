//! Examines an *applicant*: a new process that asks to become a member with the request `Join`.
//!
//! The rules are in `domain/src/cluster/admission.rs` and `domain/src/vacancy.rs`, where the
//! simulator runs them. This file collects the facts that require DNS or calls to other processes.

use std::collections::BTreeMap;

use metastore_domain::cluster::admission::Applicant;
use metastore_domain::cluster::member::Member;
use metastore_messages::peer::{Introduction, MembersRequest};
use metastore_settings::PodSettings;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::api::error::RequestError;
use crate::api::transport::{RESPONSE_TIMEOUT, call_with_timeout, check_release, handshake};
use crate::api::worker::context::Context;
use crate::rpc::names::have_same_address;

/// Only this many peer URLs of a member or an applicant are tried or logged.
pub(super) const URLS_MAX: usize = 4;

/// Describes the sender of a `Join` for the rules of membership.
pub(super) fn applicant(context: &Context, request: &MembersRequest) -> Applicant {
    let peer_urls = request.peer_urls.clone();
    // A pod sets `is_wanted` if it is within the replica count of its StatefulSet, and the cluster
    // then adds it without an announcement. This is honored only for a pod of this member's own
    // StatefulSet, because a pod of another one can reach this member through a reused IP address.
    let is_sibling = |pod: &PodSettings| pod.manage_members && pod.ordinal_at(&peer_urls).is_some();
    let is_wanted = request.is_wanted && context.settings().pod.as_ref().is_some_and(is_sibling);
    // The incarnation is the random id of a data directory. The request calls it `volume`.
    Applicant { id: request.id, peer_urls, incarnation: request.volume, is_wanted }
}

/// Finds the member that is listed at one of `urls` under another spelling, such as a host name
/// instead of an IP address, and returns its peer URLs. Returns `None` if there is no such member,
/// or if a member is listed at one of `urls` exactly.
pub(super) async fn listed_alias(members: &[Member], urls: &[String]) -> Option<Vec<String>> {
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
    let give_up_at = Instant::now() + RESPONSE_TIMEOUT;
    loop {
        let Ok(Some(compared)) = timeout_at(give_up_at, comparisons.join_next()).await else {
            return None;
        };
        if let Ok(Some(found)) = compared {
            return Some(found);
        }
    }
}

/// Returns the member id that the applicant may take even though the cluster has no leader, if
/// enough voters confirm that. A *vacancy* is a voter that was added to the member list but has
/// never started, and without which the cluster may lack a quorum.
pub(super) async fn confirm_vacancy(context: &Context, applicant: &Applicant) -> Option<u64> {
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
            log_ends.insert(response.member_id, (response.last_term, response.last_index));
        }
    }
    Some(vacancy.id)
}

/// Checks that the applicant answers at one of its peer URLs, and runs a supported release. It is
/// recognized by `volume`, the random id of its data directory.
pub(super) async fn check_reachable(request: &MembersRequest) -> Result<(), RequestError> {
    let mut why = String::new();
    for url in request.peer_urls.iter().take(URLS_MAX) {
        why = match handshake(url, Introduction::default()).await {
            Ok(response) if response.volume == request.volume => {
                return Ok(check_release(&response)?);
            }
            Ok(_other) => "another process answers there".to_owned(),
            Err(error) => error.to_string(),
        };
    }
    let urls = request.peer_urls.join(",");
    Err(Status::failed_precondition(format!(
        "the leader does not reach the new member at {urls} ({why}); check its peer URLs and the firewall"
    )).into())
}
