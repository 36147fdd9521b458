//! Replaces a member's data with a snapshot from another member. The member fetches the snapshot
//! into the directory `incoming/`, beside its own data, and restarts. `store/snapshot/incoming.rs`
//! then installs the snapshot.
//!
//! There are two cases:
//!
//! * The member is *behind*: the leader has removed the log entries that it needs next. It fetches
//!   the snapshot while it runs, so it still votes ([`when_behind`]).
//! * Its data is *different* from the majority's, and must not be served. The member writes a
//!   marker file into `incoming/` and restarts ([`when_different`]). Every start that finds the
//!   marker fetches a snapshot ([`replace_different`]). The marker is `DIFFERS` if the checksums
//!   differ (`replica/cluster/consistency_check.rs`). It is `DIVERGED` if the majority has another
//!   history (`raft/log/lineage.rs`), and the log is then dropped too.
//!
//! This file decides when to fetch, and `fetching.rs` makes each attempt.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::fetching::{self, SnapshotSource, free_bytes_to_keep, listed_urls, log_base};
use super::relocation::{snapshot_sources, urls_of_others};
use super::transfer::FetchError;
use crate::api::Context;
use crate::clock;
use crate::disk::volume::free_bytes;
use crate::server::open::{self, Opening};
use crate::store::directory::Name;
use crate::store::snapshot::{Incoming, origin};

/// A sender that is silent for this long counts as gone. A live member answers a call every 2 s.
const SENDER_SILENT: Duration = Duration::from_secs(10);
/// How often the commit index and the silence of a sender are checked while they matter.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until this member is too far behind to catch up from the log, and fetches a snapshot.
/// Returns when the snapshot is complete, and the process must then restart.
pub(super) async fn when_behind(context: &Arc<Context>) {
    let incoming = Incoming::of(&context.settings().member.data_dir);
    loop {
        discard_part_when_unneeded(context, &incoming).await;
        context.until(|state| state.is_behind).await;
        tracing::warn!(
            "the leader has removed log entries that this member needs next, so this member fetches \
             a snapshot from the leader"
        );
        // This is checked before each attempt, because a new leader may still have the entries.
        while context.replica.status.state().is_behind {
            match fetch_while_serving(context, &incoming).await {
                Ok(()) => return,
                Err(error) => pause_after(&error).await,
            }
        }
    }
}

/// Waits until the part of a snapshot that an interrupted attempt has left is no longer needed, and
/// removes it. That is when the member has caught up from the log, or the disk needs the space. If
/// the member falls behind first, this returns, and the part stays for the next attempt.
async fn discard_part_when_unneeded(context: &Context, incoming: &Incoming) {
    if !incoming.state().exists() {
        return;
    }
    let status = &context.replica.status;
    // The member has caught up when it has applied the first commit index that a leader reports.
    // Later writes do not move that goal.
    let mut goal = None;
    while !status.state().is_behind {
        if goal.is_none() {
            goal = status.reported_commit();
        }
        let has_caught_up = goal.is_some_and(|goal| status.applied_index() >= goal);
        if has_caught_up || free_bytes(incoming.stage.path()) < free_bytes_to_keep(status) {
            fetching::discard(incoming).await;
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Logs a failed attempt, and waits until the next one may begin.
async fn pause_after(error: &FetchError) {
    tracing::warn!(
        reason = error.to_string(),
        "cannot fetch a snapshot from the leader, core tries again"
    );
    sleep(fetching::RETRY_PAUSE).await;
}

/// Makes one attempt, and marks the snapshot as complete if it succeeds.
async fn fetch_while_serving(context: &Context, incoming: &Incoming) -> Result<(), FetchError> {
    let Some(leader) = context.peers.get(context.replica.status.leader()) else {
        return Err(FetchError::transfer("there is no leader"));
    };
    let settings = context.settings().clone();
    let request = fetching::request_while_serving(context, incoming)?;
    let source =
        SnapshotSource::choose(&settings, &context.peers.former_urls(), &leader.checked_urls());
    let sender = member_at(context, source.urls()).unwrap_or(leader.id);
    let on_begin = || {};
    source.fetch_snapshot(&settings, request, on_begin, when_sender_lost(context, sender)).await?;
    Ok(incoming.mark(Name::Complete)?)
}

/// The id of the other member that has one of these peer URLs.
fn member_at(context: &Context, urls: &[String]) -> Option<u64> {
    let members = context.replica.status.members();
    let mut peers = members.iter().filter_map(|member| context.peers.get(member.id));
    let peer = peers.find(|peer| urls.iter().any(|url| peer.urls.contains(url)))?;
    Some(peer.id)
}

/// Returns when the sender is gone, and another member leads. The new leader may need this member
/// for its quorum, so this member must not wait for the sender until the transfer ends.
async fn when_sender_lost(context: &Context, sender: u64) {
    let another_leads = || {
        let leader = context.replica.status.leader();
        let is_leader_known = leader != 0;
        is_leader_known && leader != sender
    };
    let is_gone = || {
        let silent_ms_max = i64::try_from(SENDER_SILENT.as_millis()).unwrap_or(i64::MAX);
        let heard_at_ms = context.peers.get(sender).map_or(0, |peer| peer.contact_at());
        clock::monotonic_ms() - heard_at_ms > silent_ms_max
    };
    while !(another_leads() && is_gone()) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until this member's data is found to differ from the majority's, and writes a marker for
/// the next start. The process must then restart.
pub(super) async fn when_different(context: &Arc<Context>) -> Result<(), Fault> {
    context.until(|state| state.is_different).await;
    let incoming = Incoming::of(&context.settings().member.data_dir);
    if context.replica.status.state().has_diverged {
        tracing::error!(
            "a majority of the members has a different history; this member stops serving, drops the writes that only \
             it has, and fetches a snapshot from the leader"
        );
        return incoming.mark(Name::Diverged);
    }
    tracing::error!(
        "this member's data differs from the majority's; it stops serving and fetches a snapshot from the \
         leader; check the disk"
    );
    incoming.mark(Name::Differs)
}

/// Fetches a snapshot from the leader for data that differs, before that data is opened. The leader
/// is not known yet, so the other members are tried in turn.
pub(crate) async fn replace_different(opening: &Opening) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    let incoming = opening.incoming();
    let identity = opening.identity()?;
    let has_diverged = incoming.stage.has(Name::Diverged);
    let (applied_index, members) =
        match open::read_applied_and_members(settings, &directory.state()) {
            Ok((applied, members)) => (applied.index, members),
            // If the store is damaged, the start of the log stands in for the applied index, and
            // the settings for the member list.
            Err(fault) if fault.is_damaged_rows() && settings.member.cluster.len() > 1 => {
                (log_base(opening)?, Vec::new())
            }
            Err(fault) => return Err(fault),
        };
    // After a divergence any snapshot will do, because this member's indexes belong to another
    // history.
    let applied_min = if has_diverged { 0 } else { applied_index };

    let own_id = identity.member_id;
    let stored_urls = urls_of_others(&members, own_id);
    // If the data directory was copied from another cluster, this leaves out that cluster's URLs.
    let mut urls = snapshot_sources(settings, own_id, &members, stored_urls);
    // The other members may have new URLs, which only the settings know.
    urls.extend(listed_urls(settings));

    let new_request = || fetching::request_at_start(&identity, &incoming);
    status.set_waiting(
        "this member's data differs from the majority's; fetching a snapshot from the leader",
    );
    while let Err(error) =
        fetching::fetch_at_start(opening, &urls, new_request(), applied_min).await
    {
        pause_after(&error).await;
    }
    status.clear_waiting();
    incoming.mark(Name::Complete)
}

/// Waits until a consistency check has confirmed data that came from a snapshot, and then removes
/// the record of its *origin*, the member whose data the snapshot contained.
pub(crate) async fn remove_origin_when_confirmed(context: Arc<Context>) {
    // The check confirms the data by setting the origin to 0.
    context.until(|state| state.origin == 0).await;
    let state = context.settings().member.data_dir.join(Name::State);
    drop(spawn_blocking(move || origin::remove(&state)).await);
}
