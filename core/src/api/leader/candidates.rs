//! Converts the other members' responses to pings into reports, by which the voters are ranked as
//! candidates for the leadership (`domain/src/cluster/leadership/`).
//!
//! A ping is a call of the peer method `meet`. Pings also spread the *backoff*: the cluster-wide
//! time to wait before the next voluntary transfer of the leadership.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_domain::cluster::leadership::{Report, Speed};
use metastore_messages::peer::Introduction;
use tokio::time::Instant;

use crate::api::transport::{Peer, call_with_timeout};
use crate::api::worker::context::Context;
use crate::clock;

/// Records another member's response to a ping that began at `sent_at`.
pub(crate) fn record(context: &Context, peer: &Peer, response: &Introduction, sent_at: Instant) {
    peer.facts.lock().record_round_trip(sent_at.elapsed());
    // The address may belong to another member by now.
    if response.member_id != peer.id || response.cluster_id != context.identity.cluster_id {
        return;
    }
    let sent_ms = clock::monotonic_ms_at(sent_at.into_std());
    context.peers.backoff.merge(response.backoff.unwrap_or_default(), sent_ms);
    let report = report(context, peer, response);
    context.replica.status.candidates.record_report(peer.id, report, clock::monotonic_ms());
}

/// Pings the connected voters now to update their reports, and sends them this member's backoff.
/// The regular reports are up to 2 seconds old, and in a rolling restart a member can start or stop
/// within that time.
pub(crate) async fn refresh(context: &Context) {
    let limit = context.settings().raft.election_timeout / 2;
    let ping = async |id: u64| {
        let Some(peer) = context.peers.get(id) else { return };
        if !context.is_connected(id) {
            return;
        }
        let Some(mut client) = context.peers.client(id) else { return };
        let sent_ms = clock::monotonic_ms();
        let request = Introduction {
            member_id: context.identity.member_id,
            backoff: Some(context.peers.backoff.to_wire(sent_ms)),
            ..Introduction::default()
        };
        let sent_at = Instant::now();
        match call_with_timeout(limit, client.meet(request)).await {
            Ok(response) => record(context, &peer, &response, sent_at),
            Err(_) => context.replica.status.candidates.record_silence(id, sent_ms),
        }
    };
    join_all(context.voter_ids().into_iter().map(ping)).await;
}

fn report(context: &Context, peer: &Peer, response: &Introduction) -> Report {
    let reported = response.facts.clone().unwrap_or_default();
    let speed = Speed {
        sync_us: reported.sync_us,
        newest_sync_us: response.sync_us,
        throttled_permille: reported.knows_throttling.then_some(reported.throttled_permille),
    };
    // A member that has just started reports no round trip. The round trip from this member to it
    // is used instead.
    let reported_round_trip = reported.majority_round_trip_us.map(Duration::from_micros);
    // These are the members to which the peer has no link. A boot id of 0 means no link.
    let unlinked = response.members.iter().filter(|it| it.id != peer.id && it.linked_boot == 0);
    let is_lagging =
        Duration::from_millis(reported.lag_ms) >= context.settings().raft.election_timeout;
    Report {
        priority: reported.leader_priority,
        speed,
        majority_round_trip: reported_round_trip.or_else(|| peer.distance()),
        unlinked: unlinked.map(|member| member.id).collect(),
        // `reported.unready` is ignored, because a leader that is starved of resources makes reads
        // fail on all members, so that none would seem ready.
        is_ready: !response.is_unavailable && !is_lagging,
        hangs: reported.disk_hangs,
        is_unfit: response.is_damaged
            || response.is_waiting_to_stop
            || reported.is_stopping
            || is_scaled_away(context, peer),
        lacks_source: reported.lacks_source,
    }
}

/// Whether the peer is a pod that a scale-down of the StatefulSet removes.
fn is_scaled_away(context: &Context, peer: &Peer) -> bool {
    let ordinal = context.settings().pod.as_ref().and_then(|pod| pod.ordinal_at(&peer.urls));
    ordinal.is_some_and(|ordinal| context.replica.status.scale.is_scaled_away(ordinal))
}
