//! Serves the admin API on a Unix socket, through which the sidecar talks to core. The API has its
//! own thread, so that it responds even while the store is opening, replaying its log, or hanging.

use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener as StdListener;
use std::path::Path;
use std::sync::Arc;

use metastore_domain::Fault;
use metastore_messages::admin::admin_server::AdminServer;
use metastore_messages::admin::backups_server::BackupsServer;
use metastore_messages::admin::first_start_server::FirstStartServer;
use metastore_messages::admin::take_over_server::TakeOverServer;
use metastore_messages::admin::undo_server::UndoServer;
use metastore_messages::admin::usage_server::UsageServer;
use metastore_messages::socket_path::ShortPath;
use metastore_settings::Settings;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use super::net::listener::ACCEPT_RETRY_PAUSE;
use super::threads::spawn_serving;
use crate::api::Worker;
use crate::api::admin::{AdminService, BackupsService};
use crate::disk::faults::{io_fault, with_scarce_resource};
use crate::replica::MemberStatus;

/// The user of core and the group of the socket may use it.
const MODE: u32 = 0o660;
/// Accepted connections that may wait for the thread. Others wait in the kernel.
const QUEUE: usize = 16;
/// A connection is closed if this many calls were cancelled before the server accepted them.
const PENDING_RESETS_MAX: usize = 1024;

/// A handle to the admin thread. The thread starts before the store is open, so it receives its
/// [`Worker`], through which it submits proposals, later through a channel.
pub(super) struct AdminThread {
    pub service: AdminService,
    worker_sender: oneshot::Sender<Arc<Worker>>,
}

impl AdminThread {
    /// Gives the thread its worker, once the store is open.
    pub(super) fn connect(self, worker: Arc<Worker>) {
        // The send cannot fail, because the thread lives as long as the process.
        drop(self.worker_sender.send(worker));
    }
}

/// Binds the socket and starts the thread. The data directory is locked, so a socket that is
/// already there belongs to no running core, and is replaced.
pub(super) fn start(settings: &Settings, status: Arc<MemberStatus>) -> Result<AdminThread, Fault> {
    let listener = bind(&settings.admin.socket)?;
    let group = std::fs::metadata(&settings.admin.socket).ok().map(|it| it.gid());
    let service = AdminService::new(status, settings.member.name.clone());
    let (worker_sender, worker_receiver) = oneshot::channel();
    let thread_service = service.clone();
    spawn_serving("admin".to_owned(), 1, move |runtime| {
        runtime.block_on(serve(thread_service, listener, group, worker_receiver));
    })?;
    Ok(AdminThread { service, worker_sender })
}

fn bind(path: &Path) -> Result<StdListener, Fault> {
    let fault_for = |verb: &str, error: &std::io::Error| {
        if error.kind() == std::io::ErrorKind::StorageFull {
            // Another path is not the remedy here, so the message names what the volume lacks.
            return Fault::in_use(
                with_scarce_resource(io_fault(path, verb, error), path).message(),
            );
        }
        Fault::in_use(format!(
            "{}: cannot {verb} the admin socket: {error}; set METASTORE_ADMIN_SOCKET to a path \
             where core may write",
            path.display()
        ))
    };
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => {
            std::fs::remove_file(path).map_err(|error| fault_for("replace", &error))?;
        }
        Ok(_) => {
            return Err(Fault::in_use(format!(
                "{}: this file is not a socket; remove it, or set METASTORE_ADMIN_SOCKET to \
                 another path",
                path.display()
            )));
        }
        Err(_missing) => {}
    }
    let listener = ShortPath::of(path).and_then(|short| StdListener::bind(short.path()));
    let listener = listener.map_err(|error| fault_for("bind", &error))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(MODE))
        .and_then(|()| listener.set_nonblocking(true))
        .map_err(|error| fault_for("prepare", &error))?;
    Ok(listener)
}

async fn serve(
    service: AdminService,
    listener: StdListener,
    group: Option<u32>,
    worker_receiver: oneshot::Receiver<Arc<Worker>>,
) {
    let task_service = service.clone();
    tokio::spawn(async move {
        if let Ok(worker) = worker_receiver.await {
            task_service.connect(Arc::clone(&worker));
            worker.dispatch_mail().await;
        }
    });
    let listener = match UnixListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "the admin socket cannot be served, so the sidecar cannot ask core");
            return;
        }
    };
    let (sender, accepted) = mpsc::channel(QUEUE);
    tokio::spawn(accept(listener, group, sender));
    let server = tonic::transport::Server::builder()
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .add_service(BackupsServer::new(BackupsService::new(service.clone())))
        .add_service(FirstStartServer::new(service.clone()))
        .add_service(UsageServer::new(service.clone()))
        .add_service(TakeOverServer::new(service.clone()))
        // An undo request is as large as the value that it puts back. The service checks that size
        // itself.
        .add_service(UndoServer::new(service.clone()).max_decoding_message_size(usize::MAX))
        .add_service(AdminServer::new(service))
        .serve_with_incoming(ReceiverStream::new(accepted));
    if let Err(error) = server.await {
        tracing::error!(%error, "the admin service ended, so the sidecar cannot ask core");
    }
}

type Accepted = Result<UnixStream, std::io::Error>;

/// Accepts connections, and passes those from permitted processes to the gRPC server.
async fn accept(listener: UnixListener, group: Option<u32>, sender: mpsc::Sender<Accepted>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) if may_use(&stream, group) => {
                if sender.send(Ok(stream)).await.is_err() {
                    return;
                }
            }
            Ok((stream, _)) => {
                let uid = stream.peer_cred().ok().map(|peer| peer.uid());
                tracing::warn!(
                    uid,
                    "the admin socket refused a process: only root, the user of core and the \
                     group of the socket may use it"
                );
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the admin socket");
                tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
            }
        }
    }
}

/// Whether the peer is root or the user of this process, or has the group of the socket as its
/// effective group. The peer's supplementary groups do not count.
fn may_use(stream: &UnixStream, group: Option<u32>) -> bool {
    let Ok(peer) = stream.peer_cred() else {
        return false;
    };
    let own = rustix::process::geteuid().as_raw();
    peer.uid() == 0 || peer.uid() == own || Some(peer.gid()) == group
}
