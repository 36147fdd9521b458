//! Maintains the *link* to one other member: the connection on which this member sends its raft
//! packets. The link reconnects after a failure, pings the peer with the `Meet` RPC, and logs
//! outages. A peer's *boot id* is a random number that identifies its current process.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_messages::peer::peers_client::PeersClient;
use metastore_messages::peer::{Frame, Hello, Introduction, Reason};
use metastore_settings::ListenUrl;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::moves::MoveDetector;
use crate::api::leader::candidates;
use crate::api::transport::dial::{Dialled, RESPONSE_TIMEOUT, call_with_timeout, dial, with_cause};
use crate::api::transport::outbox::{Delivery, Frames};
use crate::api::transport::peer::Peer;
use crate::api::transport::protocol::{PROTOCOL, UNCONFIRMED};
use crate::api::transport::reach::reach;
use crate::api::transport::{known, peer_errors};
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::{Input, MemberStatus};

/// Why a member with a new peer URL does not dial another member.
const MOVED: &str = "this data directory may be a copy, because its peer URL has changed, so core does \
     not dial the stored URL; in a copy, list only copies in METASTORE_INITIAL_CLUSTER; if the member has \
     moved, list the other members there, or run etcdctl member update for it";
/// The backoff between connection attempts doubles from 50 ms up to 1 s.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often a link checks whether packets were dropped, and whether the peer is still a member.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a link pings the peer to measure the round trip. The pings also tell a follower that
/// the other followers are alive.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// Connects to `peer`, sends the packets in its outbox, and reconnects whenever the connection
/// breaks. Returns when the peer has been removed or its URLs have changed.
pub async fn keep(worker: Arc<Worker>, peer: Arc<Peer>) {
    let context = Arc::clone(&worker.context);
    let mut move_detector = MoveDetector::default();
    let mut pause = PAUSE_MIN;
    let mut failed_attempts = 0;
    let mut log = LinkLog::default();
    while is_current(&context, &peer) {
        // Each failure moves on to the next URL. If the peer has no URL, `url` is empty.
        let url =
            peer.urls.get(failed_attempts % peer.urls.len().max(1)).cloned().unwrap_or_default();
        let ended = tokio::select! {
            ended = stream_packets(&context, &peer, &url, &mut log) => ended,
            () = report_dropped_packets(&context, &peer) => break,
        };
        // After a refusal, the next URL is tried, because this URL may now belong to another
        // member.
        let is_refused = matches!(ended.code(), Code::PermissionDenied | Code::FailedPrecondition);
        let has_worked = peer.is_linked() && peer.has_accepted() && !is_refused;
        peer.has_refused_handshake.store(is_refused, Ordering::Relaxed);
        record_disconnection(&context, &peer, &url, &ended);
        log.ended(&context.replica.status, peer.id, &url, &ended);
        if has_worked {
            pause = PAUSE_MIN;
        } else {
            failed_attempts += 1;
        }
        move_detector.after_attempt(&worker, &peer).await;
        // The backoff ends early when the peer connects to this member, as it does after a restart.
        drop(timeout(pause, peer.arrived.notified()).await);
        pause = (pause * 2).min(PAUSE_MAX);
    }
    peer.outbox.close();
    if context.peers.get(peer.id).is_none() {
        context.telemetry.metrics.peers.forget(peer.id);
    }
}

/// Closes the outbox and tells raft that the peer is unreachable. If the peer has said that this
/// member is removed or a duplicate, this records that too.
fn record_disconnection(context: &Context, peer: &Peer, url: &String, ended: &Status) {
    peer.outbox.close();
    context.peers.request_url_update();
    context.telemetry.metrics.peers.disconnected(peer.id);
    let _stopping = context.replica.inbox.put(Input::Unreachable { peer: peer.id });
    let why = peer_errors::for_log(ended);
    let reason = peer_errors::reason(ended);
    if reason == Reason::Removed && is_trusted_url(context, peer.id, url) {
        context.replica.status.update(|state| state.is_removed = true);
    }
    if reason == Reason::Duplicate && is_trusted_url(context, peer.id, url) {
        // Only the first refusal is recorded.
        drop(context.peers.duplicate.set(why.clone()));
        context.replica.status.notify();
    }
    *peer.last_failure.lock() = why;
}

/// Asks the member at `url` whether this member was removed, and records the removal if so. No link
/// is opened: the handshake names no receiver, so it is always refused, and the reason for the
/// refusal is the answer.
pub async fn ask_if_removed(context: Arc<Context>, url: String) {
    let Ok(mut client) = dial(&url).await else { return };
    let cluster_id = context.identity.cluster_id;
    let from = context.identity.member_id;
    let hello = Hello { protocol: PROTOCOL, cluster_id, from, ..Hello::default() };
    let frames = tokio_stream::once(Frame { hello: Some(hello), packet: None });
    let refused = call_with_timeout(RESPONSE_TIMEOUT, client.packets(frames)).await;
    if refused.is_err_and(|status| peer_errors::reason(&status) == Reason::Removed) {
        context.replica.status.update(|state| state.is_removed = true);
    }
}

/// Whether `peer` is still in the table of peers. It is dropped from the table when the member is
/// removed, and replaced when the member's URLs change.
fn is_current(context: &Context, peer: &Arc<Peer>) -> bool {
    context.peers.get(peer.id).is_some_and(|current| Arc::ptr_eq(&current, peer))
}

/// Whether `url` is the URL of member `id` in the member list, or appears in the settings. A URL
/// that only a caller has named is not trusted to report that this member is removed or a
/// duplicate.
fn is_trusted_url(context: &Context, id: u64, url: &String) -> bool {
    let listed = &context.settings().member.cluster;
    context.replica.status.members().iter().any(|it| it.id == id && it.peer_urls.contains(url))
        || listed.iter().any(|it| it.peer_urls.contains(url))
}

/// Reports the peer to raft as unreachable whenever its outbox has dropped packets. Returns when
/// the peer has been removed or its URLs have changed.
async fn report_dropped_packets(context: &Context, peer: &Arc<Peer>) {
    while is_current(context, peer) {
        sleep(POLL_INTERVAL).await;
        if peer.outbox.take_dropped() {
            let _stopping = context.replica.inbox.put(Input::Unreachable { peer: peer.id });
        }
    }
}

/// Pings the peer periodically, and records each response, which includes the number of frames that
/// the peer has received. Returns an error when the peer has restarted or accepts no more packets.
async fn ping_until_failure(
    context: &Context,
    peer: &Peer,
    mut client: PeersClient<Channel>,
    log: &mut LinkLog,
) -> Status {
    let me = Introduction { member_id: context.identity.member_id, ..Introduction::default() };
    let mut delivery = Delivery::new(Instant::now());
    let mut shortest_round_trip = Duration::MAX;
    loop {
        sleep(PING_INTERVAL).await;
        let sent_frames = peer.outbox.sent_frames();
        let pinged_at = Instant::now();
        let pinged_unix_ms = clock::unix_ms();
        let response = call_with_timeout(RESPONSE_TIMEOUT, client.meet(me.clone())).await;
        peer.facts.lock().record_ping(pinged_at.elapsed(), clock::monotonic_ms());
        if let Ok(response) = response {
            // The boot id changes if the peer was still starting when the link connected. Such a
            // process could not be verified, so the link reconnects.
            if response.boot != peer.boot() {
                return Status::unavailable("the member has started since the connection was made");
            }
            record_introduction(context, peer, &response);
            candidates::record(context, peer, &response, pinged_at);
            if let Some(facts) = &response.facts {
                peer.facts.lock().record_clock(facts.unix_ms, pinged_unix_ms..=clock::unix_ms());
            }
            if response.is_overloaded {
                context.readiness.note_overload();
            }
            context.peers.learn_addresses(&response.addresses);
            // The peer's member list may be newer, so the URLs to dial must be recomputed.
            context.peers.request_url_update();
            context.telemetry.metrics.peers.round_trip(peer.id, pinged_at.elapsed());
            shortest_round_trip = shortest_round_trip.min(pinged_at.elapsed());
            peer.set_shortest_round_trip(shortest_round_trip);
            delivery.record_response(response.frames_taken, sent_frames.count, Instant::now());
            // A peer that is starting, or that refuses this member, accepts the connection but no
            // frames. That does not count as connected.
            if response.frames_taken != Some(0) {
                log.connected(&context.replica.status, peer.id);
            }
        }
        if !peer.outbox.is_open() || delivery.is_stalled(sent_frames, Instant::now()) {
            return Status::unavailable(
                "the member keeps the connection, but takes no packets; check its disk, and proxies on the way",
            );
        }
    }
}

/// Records the identity and the state that the peer has reported in a response to `Meet`.
fn record_introduction(context: &Context, peer: &Peer, response: &Introduction) {
    peer.record_introduction(response);
    // The address may belong to a member of another cluster by now.
    if response.member_id == peer.id && response.cluster_id == context.identity.cluster_id {
        let applied = context.newest_applied_index();
        peer.facts.lock().record(response, applied, clock::monotonic_ms());
    }
    context.replica.status.notify();
}

/// The first address on which this member listens for peers. Returns `None` for a wildcard address;
/// the peer then uses the source address of the connection instead.
fn listen_address(context: &Context) -> Option<IpAddr> {
    let settings = context.settings();
    let mut addresses = settings.listen.peer_urls.iter().flat_map(ListenUrl::addresses);
    addresses.next().map(|it| it.ip()).filter(|it| !it.is_unspecified())
}

/// Refuses a process that has the peer's id but must not be accepted as that member, such as a copy
/// of its data directory. A process with another id passes this check, because it will refuse the
/// handshake itself and give the reason.
fn check_reached(
    context: &Context,
    peer: &Peer,
    url: &str,
    response: &Introduction,
) -> Result<(), Status> {
    if response.member_id != peer.id {
        return Ok(());
    }
    let checked = context.view().check_reached(url, &known::process(response));
    checked.map_err(|refusal| Status::failed_precondition(refusal.to_string()))
}

/// Opens one connection and sends packets on it. Returns why the connection has ended.
async fn stream_packets(
    context: &Arc<Context>,
    peer: &Arc<Peer>,
    url: &str,
    log: &mut LinkLog,
) -> Status {
    if url.is_empty() {
        // No URL may be dialed yet. URLs usually become available when the log has been replayed,
        // which replaces this link during the sleep, so that no error is logged.
        sleep(PING_INTERVAL).await;
        let why = if context.peers.is_unconfirmed() { UNCONFIRMED } else { MOVED };
        return Status::unavailable(why);
    }
    let (Dialled { mut client, .. }, response) = match reach(peer, url).await {
        Ok(reached) => reached,
        Err(status) => return status,
    };
    if let Err(refusal) = check_reached(context, peer, url, &response) {
        return refusal;
    }
    record_introduction(context, peer, &response);
    url.clone_into(&mut peer.url.lock());
    // `volume` is the random id of the peer's data directory. It is still 0 if the peer has just
    // begun to listen, and a missing cluster id then proves nothing.
    if response.volume != 0 && response.cluster_id == 0 {
        return Status::unavailable("the member has no data yet");
    }
    *peer.client.lock() = Some(client.clone());
    let connection = peer.outbox.open();
    let identity = &context.identity;
    let hello = Hello {
        protocol: PROTOCOL,
        cluster_id: identity.cluster_id,
        from: identity.member_id,
        to: peer.id,
        peer_urls: context.settings().member.advertise_peer_urls.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        boot: context.replica.proposer.boot,
        listen_address: listen_address(context).map(|it| it.to_string()).unwrap_or_default(),
    };
    let inbox = Arc::clone(&context.replica.inbox);
    let id = peer.id;
    let metrics = Arc::clone(&context.telemetry.metrics);
    let frames = Frames {
        hello: Some(hello),
        outbox: Arc::clone(&peer.outbox),
        connection,
        on_hello_sent: Box::new(move || {
            metrics.peers.connected(id);
            let _stopping = inbox.put(Input::Connected { peer: id });
        }),
        bytes_metric: context.telemetry.metrics.peers.sent(id),
    };
    tokio::select! {
        stalled = ping_until_failure(context, peer, client.clone(), log) => stalled,
        ended = client.packets(frames) => match ended {
            Ok(_end) => Status::unavailable("the member has closed the connection"),
            Err(status) => with_cause(status),
        },
    }
}

/// An outage that lasts this long is logged as a warning. A restart usually takes less.
const OUTAGE_LONG: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Severity {
    Info,
    Warning,
}

/// Logs the connection to one other member: a line when it is lost, and one when it is back.
///
/// A restart of the other member is routine, so a loss is a warning only if it lasts, or if that
/// member refuses this one.
#[derive(Debug, Default)]
pub(super) struct LinkLog {
    has_connected: bool,
    /// When the current outage began.
    lost_at: Option<Instant>,
    /// The reason of the last warning of this outage.
    warned: Option<String>,
}

impl LinkLog {
    /// Logs that member `id` has accepted the handshake. Repeated calls for one connection log
    /// nothing.
    pub(super) fn connected(&mut self, status: &MemberStatus, id: u64) {
        if let Some(message) = self.end_outage() {
            let name = status.name_of(id);
            let member = format!("{id:x}");
            tracing::info!(name, member, "{message}");
        }
    }

    /// Logs that a connection to member `id` has ended or could not be opened, unless the outage
    /// has already been logged.
    pub(super) fn ended(&mut self, status: &MemberStatus, id: u64, url: &str, ended: &Status) {
        let Some(severity) = self.record_failure(ended, Instant::now()) else { return };
        let name = status.name_of(id);
        let member = format!("{id:x}");
        let reason = peer_errors::for_log(ended);
        match severity {
            Severity::Info => {
                tracing::info!(name, member, url, reason, "no connection to another member");
            }
            Severity::Warning => {
                tracing::warn!(name, member, url, reason, "no connection to another member");
            }
        }
    }

    /// Marks the link as connected. Returns the message to log, or `None` if it was already
    /// connected.
    fn end_outage(&mut self) -> Option<&'static str> {
        let before = std::mem::replace(self, Self { has_connected: true, ..Self::default() });
        if !before.has_connected {
            Some("connected to another member")
        } else if before.lost_at.is_some() {
            Some("connected again to another member")
        } else {
            None
        }
    }

    /// Records a failure, and returns the severity with which to log it. Returns `None` if there is
    /// nothing new to log.
    fn record_failure(&mut self, ended: &Status, now: Instant) -> Option<Severity> {
        // The removal of this member is logged elsewhere.
        if peer_errors::reason(ended) == Reason::Removed {
            return None;
        }
        let is_first = self.lost_at.is_none();
        let lost_at = *self.lost_at.get_or_insert(now);
        let is_long = now.duration_since(lost_at) >= OUTAGE_LONG;
        let is_refused_or_invalid = matches!(
            ended.code(),
            Code::PermissionDenied
                | Code::FailedPrecondition
                | Code::InvalidArgument
                | Code::Unauthenticated
        );
        if !is_long && !is_refused_or_invalid {
            return is_first.then_some(Severity::Info);
        }
        // A warning is repeated only if its reason has changed.
        let previous = self.warned.replace(ended.message().to_owned());
        (previous.as_deref() != Some(ended.message())).then_some(Severity::Warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_one_line_and_a_long_outage_a_warning() {
        let start = Instant::now();
        let mut log = LinkLog::default();
        assert_eq!(log.end_outage(), Some("connected to another member"));
        assert_eq!(log.end_outage(), None);
        for _outage in 0..2 {
            for (seconds, why, expected) in [
                (0, "this member is stopping", Some(Severity::Info)),
                (1, "connection refused", None),
                (29, "this member is starting", None),
                (30, "connection refused", Some(Severity::Warning)),
                (31, "connection refused", None),
                (32, "no route to host", Some(Severity::Warning)),
            ] {
                let now = start + Duration::from_secs(seconds);
                assert_eq!(
                    log.record_failure(&Status::unavailable(why), now),
                    expected,
                    "{seconds} s"
                );
            }
            assert_eq!(log.end_outage(), Some("connected again to another member"));
        }
    }

    #[test]
    fn a_refusal_is_a_warning_at_once() {
        let refused = Status::permission_denied("another cluster");
        let mut log = LinkLog::default();
        assert_eq!(log.record_failure(&refused, Instant::now()), Some(Severity::Warning));
        assert_eq!(log.record_failure(&refused, Instant::now()), None);
    }

    #[test]
    fn a_reason_names_the_right_member() {
        let stopping = Status::unavailable("this member is stopping");
        assert_eq!(peer_errors::for_log(&stopping), "the other member is stopping");
        assert_eq!(peer_errors::for_log(&peer_errors::removed()), peer_errors::removed().message());
    }
}
