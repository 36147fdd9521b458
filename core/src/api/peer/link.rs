//! Maintains the *link* to one other member: the connection on which this member sends its raft
//! packets. The link reconnects after a failure. `link_pings.rs` checks that an open connection
//! works, and `link_log.rs` logs the outages.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_messages::peer::peers_client::PeersClient;
use metastore_messages::peer::{Frame, Hello, Introduction, Reason};
use metastore_settings::ListenUrl;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::link_log::LinkLog;
use super::link_pings::{PING_INTERVAL, STARTED, ping_until_failure, record_introduction};
use super::moves::MoveDetector;
use crate::api::transport::dial::{Dialled, RESPONSE_TIMEOUT, call_with_timeout, dial, with_cause};
use crate::api::transport::outbox::Frames;
use crate::api::transport::peer::Peer;
use crate::api::transport::protocol::{PROTOCOL, UNCONFIRMED, check_release};
use crate::api::transport::reach::reach;
use crate::api::transport::{known, peer_errors};
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::replica::Input;

/// Why a member with a new peer URL does not dial another member.
const MOVED: &str = "this data directory may be a copy, because its peer URL has changed, so core does \
     not dial the stored URL; in a copy, list only copies in METASTORE_INITIAL_CLUSTER; if the member has \
     moved, list the other members there, or run etcdctl member update for it";
/// The backoff between connection attempts doubles from 50 ms up to 1 s.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often a link checks whether packets were dropped, and whether the peer is still a member.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Connects to `peer`, sends the packets in its outbox, and reconnects whenever the connection
/// breaks. Returns when the peer has been removed or its URLs have changed.
pub async fn keep_link(worker: Arc<Worker>, peer: Arc<Peer>) {
    let context = Arc::clone(&worker.context);
    let mut move_detector = MoveDetector::default();
    let mut pause = PAUSE_MIN;
    let mut failed_attempts = 0;
    let mut log = LinkLog::default();
    while is_current(&context, &peer) {
        let url = url_to_dial(&peer, failed_attempts);
        let attempt = async {
            match &url {
                Some(url) => stream_packets(&context, &peer, url, &mut log).await,
                None => wait_without_url(&context).await,
            }
        };
        let ended = tokio::select! {
            ended = attempt => ended,
            () = report_dropped_packets(&context, &peer) => break,
        };
        let url = url.unwrap_or_default();
        let is_refused = matches!(ended.code(), Code::PermissionDenied | Code::FailedPrecondition);
        let was_established = peer.is_linked() && peer.has_accepted();
        peer.has_refused_handshake.store(is_refused, Ordering::Relaxed);
        record_disconnection(&context, &peer, &url, &ended);
        log.ended(&context.replica.status, peer.id, &url, &ended);
        // A refusal always counts as a failure, because the URL may now belong to another member.
        if was_established && !is_refused {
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

/// Chooses the peer's next URL after each failed attempt. Returns `None` if no URL may be dialed.
fn url_to_dial(peer: &Peer, failed_attempts: usize) -> Option<String> {
    let position = failed_attempts.checked_rem(peer.urls.len())?;
    peer.urls.get(position).filter(|url| !url.is_empty()).cloned()
}

/// Waits, and then returns the reason why no URL may be dialed. Usually the peer gets its URLs
/// meanwhile, when the log has been replayed. A new link then replaces this one, and no error is
/// logged.
async fn wait_without_url(context: &Context) -> Status {
    sleep(PING_INTERVAL).await;
    Status::unavailable(if context.peers.is_unconfirmed() { UNCONFIRMED } else { MOVED })
}

/// Opens one connection and sends packets on it. Returns why the connection has ended.
async fn stream_packets(context: &Context, peer: &Peer, url: &str, log: &mut LinkLog) -> Status {
    let (mut client, response) = match connect(context, peer, url).await {
        Ok(connected) => connected,
        Err(status) => return status,
    };
    // A starting member gets the handshake too, because it may wait for one (`latest_call.rs`).
    let is_starting = response.cluster_id == 0;
    *peer.client.lock() = Some(client.clone());
    let frames = open_outbox(context, peer);
    tokio::select! {
        stalled = ping_until_failure(context, peer, client.clone(), log) => stalled,
        // The peer has finished its start in time to accept the handshake. Its own handshake now
        // waits until this link has verified it, which the link does only when it connects.
        () = peer.arrived.notified(), if is_starting => {
            // This skips the backoff.
            peer.arrived.notify_one();
            Status::unavailable(STARTED)
        }
        ended = client.packets(frames) => match ended {
            Ok(_end) => Status::unavailable("the member has closed the connection"),
            Err(status) => with_cause(status),
        },
    }
}

/// Connects to `url`, and verifies and records what the process there says about itself.
async fn connect(
    context: &Context,
    peer: &Peer,
    url: &str,
) -> Result<(PeersClient<Channel>, Introduction), Status> {
    let (Dialled { client, .. }, response) = reach(peer, url).await?;
    check_release(&response)?;
    verify_process(context, peer, url, &response)?;
    record_introduction(context, peer, &response);
    url.clone_into(&mut peer.url.lock());
    // A process that has just begun to listen knows neither its cluster nor its `volume`, which is
    // the random id of its data directory. Only after that does a missing cluster id mean no data.
    let has_read_directory = response.volume != 0;
    if has_read_directory && response.cluster_id == 0 {
        return Err(Status::unavailable("the member has no data yet"));
    }
    Ok((client, response))
}

/// Refuses a process that has the peer's id but must not be accepted as that member, such as a copy
/// of its data directory. A process with another id passes this check, because it will refuse the
/// handshake itself and give the reason.
fn verify_process(
    context: &Context,
    peer: &Peer,
    url: &str,
    response: &Introduction,
) -> Result<(), Status> {
    if response.member_id != peer.id {
        return Ok(());
    }
    let process = known::process(response);
    let checked = context.view().check_reached(url, &process);
    checked.map_err(|refusal| Status::failed_precondition(refusal.to_string()))
}

/// Opens the peer's outbox for a new connection. Returns the frames to send on it: the handshake,
/// and then the packets from the outbox.
fn open_outbox(context: &Context, peer: &Peer) -> Frames {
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
    Frames {
        hello: Some(hello),
        outbox: Arc::clone(&peer.outbox),
        connection,
        on_hello_sent: Box::new(move || {
            metrics.peers.connected(id);
            let _stopping = inbox.put(Input::Connected { peer: id });
        }),
        bytes_metric: context.telemetry.metrics.peers.sent_bytes_counter(id),
    }
}

/// The first address on which this member listens for peers. Returns `None` for a wildcard address;
/// the peer then uses the source address of the connection instead.
fn listen_address(context: &Context) -> Option<IpAddr> {
    let settings = context.settings();
    let mut addresses = settings.listen.peer_urls.iter().flat_map(ListenUrl::addresses);
    addresses.next().map(|it| it.ip()).filter(|it| !it.is_unspecified())
}

/// Closes the outbox and tells raft that the peer is unreachable. If the peer has said that this
/// member is removed or a duplicate, this records that too.
fn record_disconnection(context: &Context, peer: &Peer, url: &String, ended: &Status) {
    peer.outbox.close();
    context.peers.request_url_update();
    context.telemetry.metrics.peers.disconnected(peer.id);
    report_unreachable(context, peer);
    let why = peer_errors::for_log(ended);
    let reason = peer_errors::reason(ended);
    if reason == Reason::Removed && is_trusted_url(context, peer.id, url) {
        context.replica.status.update(|state| state.is_removed = true);
    }
    if reason == Reason::Duplicate && is_trusted_url(context, peer.id, url) {
        // `set` fails if an earlier refusal is recorded, which is then kept.
        drop(context.peers.duplicate.set(why.clone()));
        context.replica.status.notify();
    }
    *peer.last_failure.lock() = why;
}

fn report_unreachable(context: &Context, peer: &Peer) {
    // The inbox refuses input only while this member is stopping.
    let _stopping = context.replica.inbox.put(Input::Unreachable { peer: peer.id });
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
/// that is known only from an incoming connection is not trusted to report that this member is
/// removed or a duplicate.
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
            report_unreachable(context, peer);
        }
    }
}
