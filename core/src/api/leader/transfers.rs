//! Transfers the leadership, to a requested voter or to the best-ranked voter.
//!
//! A leader also makes *voluntary* transfers, to a voter with a higher priority or because it is
//! degraded itself. `server/cluster/leadership.rs` starts those, and a cluster-wide *backoff*
//! limits how often they happen.

use std::time::Duration;

use metastore_domain::cluster::leadership::Candidate;
use metastore_messages::peer::LeadRequest;
use tokio::time::timeout;

use super::candidates;
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::transport::peer_errors;
use crate::api::worker::context::Context;
use crate::clock;
use crate::replica::{Input, Role, Unavailable};

/// Pings the voters, and returns the best-ranked connected voter that `is_eligible` accepts. This
/// member must lead.
pub async fn best_voter(
    context: &Context,
    is_eligible: impl Fn(&Candidate) -> bool,
) -> Option<u64> {
    candidates::refresh(context).await;
    let ranked = context.replica.status.candidates.ranked(context.identity.member_id);
    let best = ranked.iter().find(|voter| context.is_connected(voter.id) && is_eligible(voter));
    best.map(|voter| voter.id)
}

/// Transfers the leadership to the best-ranked voter, even if that voter lags or is degraded.
pub async fn transfer_to_best(context: &Context) -> Result<(), RequestError> {
    let best = best_voter(context, |_voter| true).await;
    if context.replica.status.role() != Role::Leader {
        return Ok(());
    }
    let successor = best.ok_or(RequestError::Unhealthy)?;
    // Any new leader counts as success, because an earlier transfer to another voter may still
    // complete.
    let own_id = context.identity.member_id;
    tokio::select! {
        transferred = transfer(context, successor) => transferred,
        () = context.until(|state| state.leader != 0 && state.leader != own_id) => Ok(()),
    }
}

/// Transfers the leadership at the request of an operator, and suspends the voluntary transfers.
pub async fn transfer_on_request(context: &Context, to: u64) -> Result<(), RequestError> {
    context.peers.backoff.record_request(clock::monotonic_ms());
    if to == context.identity.member_id {
        return Ok(());
    }
    transfer_with_backoff(context, to).await
}

/// Transfers the leadership, and concurrently sends the backoff to the other voters. It is not left
/// to the regular pings, because this member may stop right after the transfer.
pub async fn transfer_with_backoff(context: &Context, to: u64) -> Result<(), RequestError> {
    // `refresh` pings the voters at once, and each ping carries the backoff.
    let (transferred, ()) = tokio::join!(transfer(context, to), candidates::refresh(context));
    transferred
}

/// Transfers the leadership to `to`, and waits until that member leads.
pub async fn transfer(context: &Context, to: u64) -> Result<(), RequestError> {
    /// The consecutive syncs that a transfer may need: two for the successor's last entries, one
    /// for its own vote, and one for the vote of another voter.
    const SYNCS: u32 = 4;
    /// Raft abandons a transfer after an election timeout, so with slow disks it is repeated. The
    /// repeats are limited, because no write is accepted during a transfer.
    const REPEATS_MAX: u32 = 8;
    let election_timeout = context.settings().raft.election_timeout;
    let successor_sync_us = context.peers.get(to).map_or(0, |peer| peer.sync_us());
    let slowest_sync =
        Duration::from_micros(successor_sync_us.max(context.replica.status.last_sync_us()));
    // The division rounds down, because the first attempt is not a repeat.
    let repeats_needed = (SYNCS * slowest_sync).as_micros() / election_timeout.as_micros();
    let repeats_max = if context.is_connected(to) { REPEATS_MAX } else { 0 };
    let repeats = repeats_needed.min(repeats_max.into()) as u32;
    context.replica.inbox.put(Input::Transfer { to, repeats })?;
    let limit = (1 + repeats) * election_timeout;
    let transferred = timeout(limit, context.until(|state| state.leader == to)).await;
    transferred.map_err(|_elapsed| status::TRANSFER_TOO_LONG.into())
}

/// Asks the leader to transfer the leadership to this member, and waits until this member leads.
pub async fn ask_for_leadership(context: &Context) -> Result<(), RequestError> {
    let status = &context.replica.status;
    let member_id = context.identity.member_id;
    let asking = async {
        if status.leader() != member_id {
            let mut leader = context.peers.client(status.leader()).ok_or(Unavailable::NoLeader)?;
            leader.lead(LeadRequest { member_id }).await.map_err(peer_errors::decode)?;
        }
        context.until(|state| state.role == Role::Leader).await;
        Ok(())
    };
    timeout(context.request_timeout(), asking)
        .await
        .map_err(|_elapsed| status::TRANSFER_TOO_LONG)?
}
