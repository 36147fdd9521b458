//! Pings another member over an open link, with the `Meet` RPC. The responses report the state of
//! that member, and show whether it still receives the packets that the link sends.

use std::time::Duration;

use metastore_messages::peer::Introduction;
use metastore_messages::peer::peers_client::PeersClient;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::transport::Channel;

use super::link_log::LinkLog;
use crate::api::leader::candidates;
use crate::api::transport::dial::{RESPONSE_TIMEOUT, call_with_timeout};
use crate::api::transport::peer::Peer;
use crate::api::transport::stall::StallDetector;
use crate::api::worker::context::Context;
use crate::clock;

/// How often a link pings the peer to measure the round trip. The pings also tell a follower that
/// the other followers are alive.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Why a link that was opened during the peer's start reconnects.
pub(super) const STARTED: &str = "the member has started since the connection was made";

/// When a ping was sent, by the monotonic clock and by the wall clock.
#[derive(Clone, Copy)]
struct PingTime {
    at: Instant,
    unix_ms: i64,
}

/// Pings the peer periodically, and records each response. Returns an error when the peer has
/// restarted or accepts no more packets.
pub(super) async fn ping_until_failure(
    context: &Context,
    peer: &Peer,
    mut client: PeersClient<Channel>,
    log: &mut LinkLog,
) -> Status {
    let me = Introduction { member_id: context.identity.member_id, ..Introduction::default() };
    let mut stall_detector = StallDetector::new(Instant::now());
    let mut shortest_round_trip = Duration::MAX;
    loop {
        sleep(PING_INTERVAL).await;
        let sent_frames = peer.outbox.sent_frames();
        let pinged = PingTime { at: Instant::now(), unix_ms: clock::unix_ms() };
        let response = call_with_timeout(RESPONSE_TIMEOUT, client.meet(me.clone())).await;
        peer.facts.lock().record_ping(pinged.at.elapsed(), clock::monotonic_ms());
        if let Ok(response) = response {
            // `boot` is the random id of the peer's process. It changes if the peer was still
            // starting when the link connected. The link then reconnects, because it verifies the
            // identity of a process only when it connects.
            if response.boot != peer.boot() {
                return Status::unavailable(STARTED);
            }
            record_peer_state(context, peer, &response, pinged);

            context.telemetry.metrics.peers.round_trip(peer.id, pinged.at.elapsed());
            shortest_round_trip = shortest_round_trip.min(pinged.at.elapsed());
            peer.set_shortest_round_trip(shortest_round_trip);

            let frames_taken = response.frames_taken();
            stall_detector.record_response(frames_taken, sent_frames.count, Instant::now());
            // A peer that is starting, or that refuses this member, accepts the connection but no
            // frames.
            if frames_taken > 0 {
                log.connected(&context.replica.status, peer.id);
            }
        }
        if !peer.outbox.is_open() || stall_detector.is_stalled(sent_frames, Instant::now()) {
            return Status::unavailable(
                "the member keeps the connection, but takes no packets; check its disk, and proxies on the way",
            );
        }
    }
}

/// Records what the response to a ping says about the peer: its identity, its fitness as a
/// candidate for the leadership, its clock, its load, and the addresses that it knows.
fn record_peer_state(context: &Context, peer: &Peer, response: &Introduction, pinged: PingTime) {
    record_introduction(context, peer, response);
    candidates::record(context, peer, response, pinged.at);
    if let Some(facts) = &response.facts {
        peer.facts.lock().record_clock(facts.unix_ms, pinged.unix_ms..=clock::unix_ms());
    }
    if response.is_overloaded {
        context.readiness.note_overload();
    }
    context.peers.learn_addresses(&response.addresses);
    // The peer's member list may be newer, so the URLs to dial must be recomputed.
    context.peers.request_url_update();
}

/// Records the identity and the state that the peer has reported in a response to `Meet`.
pub(super) fn record_introduction(context: &Context, peer: &Peer, response: &Introduction) {
    peer.record_introduction(response);
    // The address may belong to a member of another cluster by now.
    if response.member_id == peer.id && response.cluster_id == context.identity.cluster_id {
        let applied = context.newest_applied_index();
        peer.facts.lock().record_introduction(response, applied, clock::monotonic_ms());
    }
    context.replica.status.notify();
}
