//! Serves the port for other members: accepts their connections, performs the TLS handshakes, and
//! passes the connections to the gRPC server. The thread `peers` starts this (`peers.rs`).

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_settings::Settings;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use super::in_use::retry_while_in_use;
use super::net::PENDING_RESETS_MAX;
use super::net::handshake::{Established, Handshakes};
use super::net::listener::ACCEPT_RETRY_PAUSE;
use super::net::sockets::{self, Bound, Listener};
use crate::api::peer::{LimitedService, PeerService};
use crate::api::transport::{CallerStream, PendingConnections, WINDOW};
use crate::tls::{self, Connection, Side, Socket};

/// The pause after the port could not be bound.
const BIND_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Accepted connections that may wait for the gRPC server.
const ACCEPTED_MAX: usize = 64;
/// Connections in each stage of a TLS handshake.
const HANDSHAKES_MAX: usize = 64;
/// How often an idle member is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a member may take to answer a ping. It may be waiting for its disk.
const PING_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn bind(settings: &Settings) -> Result<Vec<Bound>, Fault> {
    sockets::bind(&settings.listen.peer_urls, "METASTORE_LISTEN_PEER_URLS", &settings.listen)
}

/// Binds the peer port when a single member gets its first peer. Retries until it succeeds.
pub(super) async fn bind_late(service: &PeerService, settings: &Settings) {
    loop {
        // A new store may still be listening for an earlier cluster (`start/second_store.rs`).
        match retry_while_in_use(|| bind(settings)).await {
            Ok(sockets) => {
                tokio::spawn(serve(service.clone(), sockets));
                if settings.tls.peer.serves_plain {
                    tracing::warn!(
                        "core listens for other members now, without TLS: let only the members reach the \
                         port (a NetworkPolicy or a firewall)"
                    );
                } else {
                    tracing::info!("core listens for other members now");
                }
                return;
            }
            Err(fault) => {
                tracing::error!("other members cannot connect: {fault}");
                sleep(BIND_RETRY_PAUSE).await;
            }
        }
    }
}

/// Runs the gRPC server for other members on `sockets`. Dropping the future closes them, and
/// asks the callers to disconnect.
pub(super) async fn serve(service: PeerService, sockets: Vec<Bound>) {
    let (sender, accepted) = mpsc::channel(ACCEPTED_MAX);
    let intake = Intake { pending: Arc::default(), sender };
    let tls_port = tls::port(Side::Peer).filter(|port| port.can_serve());
    let handshakes =
        tls_port.map(|port| Arc::new(Handshakes::new(Arc::clone(port), HANDSHAKES_MAX)));
    // These guards keep the files of Unix sockets for as long as this task runs. The process exits
    // without waiting for the task.
    let mut files = Vec::new();
    let mut acceptors = JoinSet::new();
    for mut socket in sockets {
        if let Some(file) = socket.take_file() {
            files.push(file);
        }
        start_accepting(socket, handshakes.as_ref(), &intake, &mut acceptors);
    }

    let server = Server::builder()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        // One connection carries the forwarded calls of all of a member's clients, so many
        // cancellations are normal.
        .http2_max_local_error_reset_streams(None)
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .add_service(LimitedService(service))
        // Without a signal, tonic's connections would outlast this future.
        .serve_with_incoming_shutdown(ReceiverStream::new(accepted), pending());
    if let Err(error) = server.await {
        tracing::error!(%error, "the service for other members ended");
    }
}

/// Starts the task that accepts the connections of one socket, or logs why that is impossible.
/// `handshakes` is `None` if this member cannot serve TLS.
fn start_accepting(
    socket: Bound,
    handshakes: Option<&Arc<Handshakes>>,
    intake: &Intake,
    acceptors: &mut JoinSet<()>,
) {
    let has_plain = socket.has_plain;
    let handshakes = if socket.has_tls { handshakes.cloned() } else { None };
    if handshakes.is_none() && !has_plain {
        tracing::error!("other members cannot connect: https:// needs METASTORE_PEER_CERT_FILE");
        return;
    }
    let runtime = match &handshakes {
        Some(handshakes) => handshakes.port.runtime.clone(),
        None => Handle::current(),
    };
    // The socket registers with the runtime that is entered. A TLS port has its own.
    let _entered = runtime.enter();
    let intake = intake.clone();
    match socket.into_listener() {
        Ok(listener) => {
            acceptors.spawn_on(accept(listener, intake, handshakes, has_plain), &runtime);
        }
        Err(error) => tracing::error!(%error, "cannot listen for other members"),
    }
}

/// Passes accepted connections to the gRPC server.
#[derive(Clone)]
struct Intake {
    pending: Arc<PendingConnections>,
    sender: mpsc::Sender<std::io::Result<CallerStream>>,
}

impl Intake {
    /// Queues the connection, and waits if the queue is full.
    async fn enqueue(&self, connection: Connection) {
        // This fails only when the service has ended. The connection is then closed.
        drop(self.sender.send(Ok(self.pending.accept(connection))).await);
    }

    /// Performs the handshake, and queues the connection. If the queue is full, the connection is
    /// closed instead of waiting, because nothing limits the number of these tasks after their
    /// handshakes.
    async fn enqueue_after_handshake(
        self,
        handshakes: Arc<Handshakes>,
        socket: Socket,
        has_plain: bool,
    ) {
        if let Some(Established { connection, .. }) = handshakes.establish(socket, has_plain).await
            && let Ok(place) = self.sender.try_reserve()
        {
            place.send(Ok(self.pending.accept(connection)));
        }
    }
}

/// Accepts the connections of one socket. `handshakes` is `None` if the socket serves only plain
/// text.
async fn accept(
    listener: Listener,
    intake: Intake,
    handshakes: Option<Arc<Handshakes>>,
    has_plain: bool,
) {
    loop {
        match listener.accept().await {
            Ok(socket) => {
                if let Some(handshakes) = handshakes.clone() {
                    tokio::spawn(
                        intake.clone().enqueue_after_handshake(handshakes, socket, has_plain),
                    );
                    // Let the handshakes under way proceed before another connection is accepted.
                    tokio::task::yield_now().await;
                } else {
                    intake.enqueue(Connection::plain(socket)).await;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of another member");
                sleep(ACCEPT_RETRY_PAUSE).await;
            }
        }
    }
}
