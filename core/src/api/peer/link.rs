//! The connection to one other member, kept for as long as it is a member.

use std::sync::Arc;
use std::time::Duration;

use metastore_proto::peer::peers_client::PeersClient;
use metastore_proto::peer::{Hello, Introduction};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::outbox::Frames;
use super::peers::Peer;
use super::protocol::{PROTOCOL, REMOVED, WINDOW};
use crate::api::context::Context;
use crate::replica::Input;

/// The backoff between connection attempts doubles from 50 ms up to 1 s.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const CONNECT_WITHIN: Duration = Duration::from_secs(2);
/// The interval of pings, and their timeout, after which the connection is closed. Raft notices a
/// silent member earlier.
const PING: Duration = Duration::from_secs(5);
/// How often a link checks whether packets were dropped, and whether the peer is still a member.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest answer to a single call, for example a part of a file.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// How often a link measures the round trip. This also tells followers that their peers are alive.
const MEASURE: Duration = Duration::from_secs(2);

/// Connects to the member, sends what is in its outbox, and connects again when the connection
/// breaks. Returns when the member was removed, or has other URLs.
pub async fn keep(context: Arc<Context>, peer: Arc<Peer>) {
    let (mut pause, mut attempt) = (PAUSE_MIN, 0);
    while is_current(&context, &peer) {
        let since = Instant::now();
        let url = peer.urls.get(attempt % peer.urls.len().max(1)).cloned().unwrap_or_default();
        let ended = tokio::select! {
            ended = talk(&context, &peer, &url) => ended,
            () = watch(&context, &peer) => break,
        };
        // Another member may answer at the URL now, and refuse this one.
        let is_refused = ended.code() == Code::PermissionDenied;
        let has_worked = peer.is_linked() && !is_refused && since.elapsed() > PAUSE_MAX;
        peer.outbox.close();
        context.peers.unlinked();
        context.metrics.peers.disconnected(peer.id);
        let _stopping = context.inbox.put(Input::Unreachable { peer: peer.id });
        let why = ended.message().to_owned();
        if why.starts_with(REMOVED) && is_known(&context, peer.id, &url) {
            context.board.show_removed();
        }
        let said = std::mem::replace(&mut *peer.trouble.lock(), why.clone());
        if why != said {
            let member = format!("{:x}", peer.id);
            tracing::warn!(member, url, reason = why, "no connection to another member");
        }
        if has_worked {
            pause = PAUSE_MIN;
        } else {
            attempt += 1;
        }
        // The backoff ends early when the peer connects to this member, as it does after a restart.
        drop(timeout(pause, peer.arrived.notified()).await);
        pause = (pause * 2).min(PAUSE_MAX);
    }
    peer.outbox.close();
    if context.peers.get(peer.id).is_none() {
        context.metrics.peers.forget(peer.id);
    }
}

fn is_current(context: &Context, peer: &Arc<Peer>) -> bool {
    context.peers.get(peer.id).is_some_and(|current| Arc::ptr_eq(&current, peer))
}

/// Whether the list of members or the settings have this URL. A URL that only a caller has named is
/// not trusted.
fn is_known(context: &Context, id: u64, url: &String) -> bool {
    let listed = &context.settings().member.cluster;
    context.board.members().iter().any(|it| it.id == id && it.peer_urls.contains(url))
        || listed.iter().any(|it| it.peer_urls.contains(url))
}

/// Tells raft of dropped packets, and measures round trips. Returns when the member was removed, or has other URLs.
async fn watch(context: &Context, peer: &Arc<Peer>) {
    let mut measured_at = Instant::now();
    while is_current(context, peer) {
        sleep(POLL_INTERVAL).await;
        if measured_at.elapsed() > MEASURE {
            measured_at = Instant::now();
            if let Some(mut client) = context.peers.client(peer.id)
                && client.meet(Introduction::default()).await.is_ok()
            {
                peer.answered();
                context.metrics.peers.round_trip(peer.id, measured_at.elapsed());
            }
        }
        if peer.outbox.take_dropped() {
            let _stopping = context.inbox.put(Input::Unreachable { peer: peer.id });
        }
    }
}

/// How to reach another member. A machine that vanishes does not close its connections: pings notice that.
fn endpoint(url: &str) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(url.to_owned())?;
    Ok(endpoint
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_WITHIN)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .http2_keep_alive_interval(PING)
        .keep_alive_timeout(PING)
        .keep_alive_while_idle(true))
}

/// A client for calls of a member to which there is no link; `None`: it does not answer.
pub async fn connect(url: &str) -> Option<PeersClient<Channel>> {
    let channel = endpoint(url).ok()?.connect().await.ok()?;
    Some(PeersClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX))
}

/// Opens one connection and sends packets on it. Returns why the connection has ended.
async fn talk(context: &Arc<Context>, peer: &Arc<Peer>, url: &str) -> Status {
    let endpoint = match endpoint(url) {
        Ok(endpoint) => endpoint,
        Err(error) => return Status::invalid_argument(format!("{url}: {error}")),
    };
    let channel = match endpoint.connect().await {
        Ok(channel) => channel,
        Err(error) => return Status::unavailable(source_of(&error)),
    };
    // A host that hangs still accepts connections.
    let mut client = PeersClient::new(channel.clone());
    let answer = match timeout(CONNECT_WITHIN, client.meet(Introduction::default())).await {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => return status,
        Err(_late) => {
            return Status::unavailable("the member accepts connections, but does not answer");
        }
    };
    peer.answered();
    // A member that has just begun to listen does not know its volume yet.
    if answer.volume != 0 && answer.cluster_id == 0 {
        return Status::unavailable("the member has no data yet");
    }
    *peer.channel.lock() = Some(channel);
    peer.outbox.open();
    let identity = &context.identity;
    let hello = Hello {
        protocol: PROTOCOL,
        cluster_id: identity.cluster_id,
        from: identity.member_id,
        to: peer.id,
        peer_urls: context.settings().member.advertise_peer_urls.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let (inbox, id) = (Arc::clone(&context.inbox), peer.id);
    let metrics = Arc::clone(&context.metrics);
    let frames = Frames {
        hello: Some(hello),
        outbox: Arc::clone(&peer.outbox),
        connected: Box::new(move || {
            metrics.peers.connected(id);
            let _stopping = inbox.put(Input::Connected { peer: id });
        }),
        sent: context.metrics.peers.sent(id),
    };
    match client.packets(frames).await {
        Ok(_end) => Status::unavailable("the member has closed the connection"),
        Err(status) => status,
    }
}

/// The text of an error's root cause, which is the most specific in the chain.
pub(super) fn source_of(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
