//! The thread `peers`: serves the port for other members, and keeps a connection to each of them.
//! On a large machine, several threads of that name share the connections.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::peer::Introduction;
use metastore_settings::Settings;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use super::cluster::{block_check, hash_check, relocation, resync};
use super::net::PENDING_RESETS_MAX;
use super::net::handshake::{Established, Handshakes};
use super::net::listener::ACCEPT_RETRY_PAUSE;
use super::net::serving;
use super::net::sockets::{self, Bound, Listener};
use super::threads::spawn_sharing;
use crate::api::Worker;
use crate::api::peer::{Calls, LimitedService, PeerService, keep_link, watch_disks};
use crate::api::transport::{CallerStream, PendingConnections, WINDOW};
use crate::tls::{self, Connection, Side, Socket};

/// How often the thread checks whether the list of members has changed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after the port could not be bound.
const BIND_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// There is one peer thread for this many serving threads. By default, a machine with eight
/// processors is the smallest that gets two.
const SERVING_THREADS_EACH: usize = 2;
/// More threads would be idle: a connection uses one thread at a time, and the leader of five
/// members sends on four connections.
const THREADS_MAX: usize = 4;
/// Threads for work that blocks, such as a hash of all keys.
const POOL: usize = 4;
/// Accepted connections that may wait.
const QUEUE: usize = 64;
/// Connections in each stage of a TLS handshake.
const HANDSHAKES_MAX: usize = 64;
/// How often an idle member is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a member may take to answer a ping. It may be waiting for its disk.
const PONG_WITHIN: Duration = Duration::from_secs(60);

/// The service, and the channel through which its thread gets its worker.
pub(crate) struct PeerThread {
    pub service: PeerService,
    worker: oneshot::Sender<Arc<Worker>>,
}

impl PeerThread {
    /// Gives the thread its worker once the data is open. The thread then starts to connect to the
    /// other members.
    pub(super) fn connect(self, introduction: Introduction, worker: Arc<Worker>) {
        let peers = &worker.context.peers;
        let settings = worker.context.settings();
        peers.set_unconfirmed(settings.has_stored_peer_urls());
        // No stored member list is passed here, so no id is needed to find this member in it.
        peers.set_former_urls(relocation::at_start(&settings, 0, &[]));
        let first_urls = introduction.agreed_members.iter().flat_map(|it| it.peer_urls.clone());
        peers.first_urls.get_or_init(|| first_urls.collect());
        self.service.connect(introduction, Arc::clone(&worker));
        // Sending cannot fail, because the thread lives as long as the process.
        drop(self.worker.send(worker));
    }
}

/// Starts the thread. `sockets` are bound already if there are other members; otherwise the port is
/// taken when the first one is added.
pub(super) fn start(
    settings: &Settings,
    calls: Calls,
    sockets: Vec<Bound>,
) -> Result<PeerThread, Fault> {
    let service = PeerService::new(calls);
    let (worker, worker_receiver) = oneshot::channel::<Arc<Worker>>();
    let thread_service = service.clone();
    let settings = settings.clone();
    let threads = serving::threads(settings.listen.serving_threads) / SERVING_THREADS_EACH;
    spawn_sharing("peers".to_owned(), threads.min(THREADS_MAX), POOL, move |runtime| {
        runtime.block_on(async {
            let is_port_bound = !sockets.is_empty();
            if is_port_bound {
                tokio::spawn(serve(thread_service.clone(), sockets));
            }
            // This fails only when the process ends.
            if let Ok(worker) = worker_receiver.await {
                tokio::spawn(Arc::clone(&worker).dispatch_mail());
                tokio::spawn(watch_disks(Arc::clone(&worker.context)));
                let check_interval = settings.raft.corrupt_check_time;
                tokio::spawn(hash_check::run(Arc::clone(&worker), check_interval));
                tokio::spawn(block_check::run(Arc::clone(&worker.context), check_interval));
                tokio::spawn(resync::remove_origin_when_confirmed(Arc::clone(&worker.context)));
                maintain_links(worker, thread_service, settings, is_port_bound).await;
            }
        });
    })?;
    Ok(PeerThread { service, worker })
}

/// Keeps a link to each other member as the member list changes. Never returns.
async fn maintain_links(
    worker: Arc<Worker>,
    service: PeerService,
    settings: Settings,
    mut is_port_bound: bool,
) {
    let context = &worker.context;
    let mut linked_members = Arc::default();
    // If the peer URL is only stored and not configured, this directory may be a copy on another
    // host. The member then opens no link until an incoming call shows that it is in the right
    // place.
    let mut needs_confirmation = context.peers.is_unconfirmed();
    // Once this member has caught up, a working link survives a change of its URLs. Before that,
    // the member list may be outdated, and the link may lead to a member's abandoned data
    // directory.
    let mut was_caught_up = false;
    loop {
        let has_caught_up = context.replica.status.state().has_caught_up;
        let members = context.replica.status.members();
        let is_update_requested = context.peers.take_url_update_request();
        if is_update_requested || !Arc::ptr_eq(&members, &linked_members) {
            let removed = Arc::clone(&context.replica.status.state().removed);
            let mut urls = context.view().urls_to_dial();
            urls.retain(|id, _| !removed.contains(id));
            for peer in context.peers.follow(urls, was_caught_up) {
                tokio::spawn(keep_link(Arc::clone(&worker), peer));
            }
            if members.len() > 1 && !is_port_bound {
                bind_late(&service, &settings).await;
                is_port_bound = true;
            }
            // This must follow the binding of the port, because the members that this member calls
            // will call back at once.
            if members.len() > 1 && needs_confirmation {
                needs_confirmation = false;
                tokio::spawn(relocation::confirm_place(Arc::clone(context), service.calls.clone()));
            }
            linked_members = members;
        }
        was_caught_up = has_caught_up;
        sleep(POLL_INTERVAL).await;
    }
}

/// Binds the peer port when a single member gets its first peer. Retries until it succeeds.
async fn bind_late(service: &PeerService, settings: &Settings) {
    loop {
        match sockets::bind(
            &settings.listen.peer_urls,
            "METASTORE_LISTEN_PEER_URLS",
            &settings.listen,
        ) {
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

async fn serve(service: PeerService, sockets: Vec<Bound>) {
    let (sender, accepted) = mpsc::channel(QUEUE);
    let pending = Arc::<PendingConnections>::default();
    let port = tls::port(Side::Peer).filter(|port| port.can_serve());
    let handshakes = port.map(|port| Arc::new(Handshakes::new(Arc::clone(port), HANDSHAKES_MAX)));
    // These guards keep the files of Unix sockets for as long as this task runs. The process exits
    // without waiting for the task.
    let mut files = Vec::new();
    for mut socket in sockets {
        if let Some(file) = socket.take_file() {
            files.push(file);
        }
        let has_plain = socket.has_plain;
        let handshakes = if socket.has_tls { handshakes.clone() } else { None };
        if handshakes.is_none() && !has_plain {
            tracing::error!(
                "other members cannot connect: https:// needs METASTORE_PEER_CERT_FILE"
            );
            continue;
        }
        let runtime = match &handshakes {
            Some(handshakes) => handshakes.port.runtime.clone(),
            None => Handle::current(),
        };
        // The socket registers with the runtime that is entered. A TLS port has its own.
        let _entered = runtime.enter();
        let intake = Intake { pending: Arc::clone(&pending), sender: sender.clone() };
        match socket.begin() {
            Ok(listener) => drop(runtime.spawn(accept(listener, intake, handshakes, has_plain))),
            Err(error) => tracing::error!(%error, "cannot listen for other members"),
        }
    }

    let server = Server::builder()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        // One connection carries the forwarded calls of all of a member's clients, so many
        // cancellations are normal.
        .http2_max_local_error_reset_streams(None)
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PONG_WITHIN))
        .add_service(LimitedService(service))
        .serve_with_incoming(ReceiverStream::new(accepted));
    if let Err(error) = server.await {
        tracing::error!(%error, "the service for other members ended");
    }
}

/// Passes accepted connections to the gRPC server.
#[derive(Clone)]
struct Intake {
    pending: Arc<PendingConnections>,
    sender: mpsc::Sender<std::io::Result<CallerStream>>,
}

impl Intake {
    async fn take(&self, connection: Connection) {
        // This fails only when the service has ended. The connection is then closed.
        drop(self.sender.send(Ok(self.pending.accept(connection))).await);
    }

    /// Performs the handshake, and queues the connection. If the queue is full, the connection is
    /// closed instead of waiting, because nothing limits the number of these tasks after their
    /// handshakes.
    async fn take_with_tls(self, handshakes: Arc<Handshakes>, socket: Socket, has_plain: bool) {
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
                    tokio::spawn(intake.clone().take_with_tls(handshakes, socket, has_plain));
                    // Let the handshakes under way proceed before another connection is accepted.
                    tokio::task::yield_now().await;
                } else {
                    intake.take(Connection::plain(socket)).await;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of another member");
                sleep(ACCEPT_RETRY_PAUSE).await;
            }
        }
    }
}
