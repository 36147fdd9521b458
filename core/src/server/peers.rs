//! The thread `peers`: serves the port for other members, and keeps a connection to each of them.

use std::sync::Arc;
use std::time::Duration;

use metastore_proto::config::Settings;
use metastore_proto::peer::Introduction;
use socket2::Socket;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use super::cluster::{block_check, hash_check, resync};
use super::net::listener;
use super::threads::spawn_serving;
use crate::api::Worker;
use crate::api::peer::{LimitedService, PeerService, keep_link};
use crate::api::transport::{CallerStream, PendingConnections, WINDOW};
use crate::domain::Fault;

/// How often the thread checks whether the list of members has changed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after the port could not be bound.
const RETRY: Duration = Duration::from_secs(1);
/// Threads for work that blocks, such as a hash of all keys.
const POOL: usize = 4;
/// Accepted connections that may wait.
const QUEUE: usize = 16;
/// How often an idle caller is pinged, and for how long it may not answer: it may be waiting for
/// its disk.
const PING: Duration = Duration::from_secs(10);
const PONG_WITHIN: Duration = Duration::from_secs(60);

/// The service, and the channel through which its thread gets its worker.
pub(super) struct PeerThread {
    pub service: PeerService,
    worker: oneshot::Sender<Arc<Worker>>,
}

impl PeerThread {
    /// The data is open.
    pub(super) fn connect(self, introduction: Introduction, worker: Arc<Worker>) {
        self.service.connect(introduction, Arc::clone(&worker));
        // The thread lives as long as the process.
        drop(self.worker.send(worker));
    }
}

/// Starts the thread. `sockets` are bound already if there are other members; otherwise the port is
/// taken when the first one is added.
pub(super) fn start(settings: &Settings, sockets: Vec<Socket>) -> Result<PeerThread, Fault> {
    let service = PeerService::default();
    let (worker, connected) = oneshot::channel::<Arc<Worker>>();
    let (served, settings) = (service.clone(), settings.clone());
    spawn_serving("peers".to_owned(), POOL, move |runtime| {
        runtime.block_on(async {
            if !sockets.is_empty() {
                tokio::spawn(serve(served.clone(), sockets));
            }
            // This fails only when the process ends.
            if let Ok(worker) = connected.await {
                tokio::spawn(Arc::clone(&worker).dispatch_mail());
                let every = settings.raft.corrupt_check_time;
                tokio::spawn(hash_check::run(Arc::clone(&worker), every));
                tokio::spawn(block_check::run(Arc::clone(&worker.context), every));
                tokio::spawn(resync::remove_origin_when_confirmed(Arc::clone(&worker.context)));
                follow(worker, served, settings).await;
            }
        });
    })?;
    Ok(PeerThread { service, worker })
}

/// Keeps a link to each other member. Never returns.
async fn follow(worker: Arc<Worker>, service: PeerService, settings: Settings) {
    let context = &worker.context;
    let mut is_serving = settings.expects_peers();
    let mut known = Arc::default();
    loop {
        let members = context.replica.status.members();
        if context.peers.take_due() || !Arc::ptr_eq(&members, &known) {
            let (removed, own) = (context.replica.status.removed(), context.identity.member_id);
            for peer in context.peers.follow(&members, &removed, own, &settings.member.cluster) {
                tokio::spawn(keep_link(Arc::clone(context), peer));
            }
            if members.len() > 1 && !is_serving {
                bind_late(&service, &settings).await;
                is_serving = true;
            }
            known = members;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Binds the peer port when a single member gets its first peer. Retries until it succeeds.
async fn bind_late(service: &PeerService, settings: &Settings) {
    loop {
        match listener::bind(&settings.listen.peer_urls, "METASTORE_LISTEN_PEER_URLS") {
            Ok(sockets) => {
                tokio::spawn(serve(service.clone(), sockets));
                tracing::warn!(
                    "core listens for other members now, without TLS: let only the members reach the port (a \
                     NetworkPolicy or a firewall)"
                );
                return;
            }
            Err(fault) => {
                tracing::error!("other members cannot connect: {fault}");
                sleep(RETRY).await;
            }
        }
    }
}

async fn serve(service: PeerService, sockets: Vec<Socket>) {
    let (sender, accepted) = mpsc::channel(QUEUE);
    let pending = Arc::<PendingConnections>::default();
    for socket in sockets {
        let (sender, pending) = (sender.clone(), Arc::clone(&pending));
        match listener::begin(socket) {
            Ok(listener) => drop(tokio::spawn(accept(listener, pending, sender))),
            Err(error) => tracing::error!(%error, "cannot listen for other members"),
        }
    }
    let server = Server::builder()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .http2_keepalive_interval(Some(PING))
        .http2_keepalive_timeout(Some(PONG_WITHIN))
        .add_service(LimitedService(service))
        .serve_with_incoming(ReceiverStream::new(accepted));
    if let Err(error) = server.await {
        tracing::error!(%error, "the service for other members ended");
    }
}

async fn accept(
    listener: TcpListener,
    pending: Arc<PendingConnections>,
    sender: mpsc::Sender<std::io::Result<CallerStream>>,
) {
    loop {
        match listener.accept().await {
            Ok((stream, _peer)) => {
                drop(stream.set_nodelay(true));
                if sender.send(Ok(pending.accept(stream))).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of another member");
                sleep(RETRY / 20).await;
            }
        }
    }
}
