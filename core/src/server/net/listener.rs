//! Accepts connections on the client port and the metrics URLs.
//!
//! All sockets are bound early in the start, so that a second process fails at once. The metrics
//! URLs begin to listen when the data is open, and the client URLs when the store can serve.
//!
//! A connection beyond the connection limit is still accepted, but may only carry a health probe.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_settings::{ListenSettings, ListenUrl};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::connection_limit::ConnectionLimit;
use super::handshake::{Established, Handshakes};
use super::receive_buffer;
use super::serving::ServingThreads;
use super::slots::ConnectionSlot;
use super::sockets::{self, Bound, Listener, SocketFile};
use crate::api::Context;
use crate::api::auth::Serves;
use crate::api::limits::ConnectionMemory;
use crate::tls::{self, Connection, Side};

/// The pause after a failed `accept`, so that a lasting error does not cause a busy loop.
pub(crate) const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A new TLS connection passes three *stages*: it waits for the ClientHello, for the end of the
/// handshake, and for its first request (`handshake.rs`). This is the most connections in a stage.
const STAGE_CONNECTIONS_MAX: usize = 1024;

/// The sockets for the URLs of one setting. `variable` names that setting in error messages.
pub(crate) struct Sockets {
    bound: Vec<Bound>,
    variable: &'static str,
    serves: Serves,
}

/// The two sets of sockets, which begin to listen at different times.
pub(crate) struct BoundSockets {
    pub for_clients: Vec<Sockets>,
    pub for_metrics: Vec<Sockets>,
}

/// Binds the sockets, but does not listen on them yet.
pub(crate) fn bind(listen: &ListenSettings) -> Result<BoundSockets, Fault> {
    let bind = |urls: &[ListenUrl], variable, serves| {
        sockets::bind(urls, variable, listen).map(|bound| Sockets { bound, variable, serves })
    };
    // If HTTP has URLs of its own, the client URLs serve only gRPC.
    let serves = if listen.client_http_urls.is_empty() { Serves::Everything } else { Serves::Grpc };
    let for_clients = vec![
        bind(&listen.client_urls, "METASTORE_LISTEN_CLIENT_URLS", serves)?,
        bind(&listen.client_http_urls, "METASTORE_LISTEN_CLIENT_HTTP_URLS", Serves::Http)?,
    ];
    let metrics = bind(&listen.metrics_urls, "METASTORE_LISTEN_METRICS_URLS", Serves::Metrics)?;
    Ok(BoundSockets { for_clients, for_metrics: vec![metrics] })
}

/// The tasks that accept connections. Dropping it ends them, and removes the files of Unix sockets.
#[derive(Default)]
pub(crate) struct Acceptor {
    tasks: Vec<JoinHandle<()>>,
    files: Vec<SocketFile>,
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Starts to listen on the sockets, and to accept their connections. `files_max` is the number of
/// connections that the limit of open files allows.
pub(crate) fn listen(
    sockets: Vec<Sockets>,
    threads: &ServingThreads,
    context: &Arc<Context>,
    files_max: usize,
    memory_limit: Option<u64>,
) -> Result<Acceptor, Fault> {
    let limit = Arc::new(ConnectionLimit::new(context, files_max, memory_limit));
    let connections_max = limit.connections_max;
    let mut acceptor = Acceptor::default();
    acceptor.tasks.push(tokio::spawn(Arc::clone(&limit).evict_near_memory_limit()));
    context.replica.status.connections_max.store(connections_max, Ordering::Relaxed);
    threads.unauthenticated.limit_connections(connections_max);
    // Each of the three stages may hold at most a quarter of the connections.
    let stage_max = STAGE_CONNECTIONS_MAX.min(connections_max / 4);
    let handshakes =
        tls::port(Side::Client).map(|port| Arc::new(Handshakes::new(Arc::clone(port), stage_max)));
    for Sockets { bound, variable, serves } in sockets {
        for mut socket in bound {
            let handshakes = if socket.has_tls { handshakes.clone() } else { None };
            let has_plain = socket.has_plain;
            let runtime = match &handshakes {
                Some(handshakes) => handshakes.port.runtime.clone(),
                None => Handle::current(),
            };
            // The socket registers with the runtime that is entered. A TLS port has its own.
            let _entered = runtime.enter();
            if let Some(file) = socket.take_file() {
                acceptor.files.push(file);
            }
            if let Some(socket) = socket.tcp_socket() {
                // Receive buffers start small. If the kernel refuses that, the socket still works.
                drop(receive_buffer::start_small(&socket));
            }
            let listener = socket.into_listener().map_err(|error| match error.kind() {
                std::io::ErrorKind::AddrInUse => Fault::in_use(format!(
                    "another process listens on the client port; stop it, or set {variable} to \
                     another port"
                )),
                _ => Fault::in_use(format!("cannot listen for clients: {error}")),
            })?;
            let intake =
                Arc::new(Intake { threads: threads.clone(), handshakes, has_plain, serves });
            acceptor.tasks.push(runtime.spawn(accept(listener, intake, Arc::clone(&limit))));
        }
    }
    Ok(acceptor)
}

/// Passes the connections of one listening socket to the serving threads.
struct Intake {
    threads: ServingThreads,
    /// This is `None` if the socket serves only plain text.
    handshakes: Option<Arc<Handshakes>>,
    has_plain: bool,
    serves: Serves,
}

impl Intake {
    /// Waits for the first request of a connection, and then passes the connection to a serving
    /// thread. Returns `None` if the connection ends earlier.
    async fn hand_to_thread(
        self: Arc<Self>,
        mut socket: tls::Socket,
        slot: ConnectionSlot,
        memory: Arc<ConnectionMemory>,
        limit: Arc<ConnectionLimit>,
    ) -> Option<()> {
        // If the kernel cannot limit the unsent bytes, the connection still works.
        drop(socket.limit_unsent());
        let is_beyond_limit = slot.is_beyond_limit();
        let opening = async {
            if is_beyond_limit {
                // `open_probe` gives up after a timeout, or if newer connections displace this one.
                Box::pin(limit.open_probe(self.establish_probe(socket, &memory, &limit))).await?
            } else {
                Box::pin(self.establish(socket)).await
            }
        };
        let Established { connection, is_http2 } = tokio::select! {
            _reason = memory.evicted() => return None,
            opened = opening => opened?,
        };
        if is_http2 && let Some(socket) = connection.tcp_socket() {
            // HTTP/2's flow control limits what the client sends, so the buffer need not be small.
            drop(receive_buffer::enlarge(&socket));
        }
        self.threads.assign(connection, is_http2, self.serves, slot, memory).await;
        Some(())
    }

    /// As [`Self::establish`], for a connection beyond the limit. Only HTTP/1 can carry a probe.
    async fn establish_probe(
        &self,
        socket: tls::Socket,
        memory: &Arc<ConnectionMemory>,
        limit: &ConnectionLimit,
    ) -> Option<Established> {
        let established = self.establish(socket).await?;
        if established.is_http2 || self.serves == Serves::Grpc {
            return None;
        }
        limit.admit_probe(memory).await;
        Some(established)
    }

    /// Performs the TLS handshake, if any, and waits for the first bytes of a request.
    async fn establish(&self, socket: tls::Socket) -> Option<Established> {
        if let Some(handshakes) = &self.handshakes {
            return handshakes.establish(socket, self.has_plain).await;
        }
        let mut connection = Connection::plain(socket);
        let is_http2 = connection.is_http2().await.ok()?;
        // The connection leaves this thread's runtime, so that a serving thread can take it over.
        connection.detach().ok()?;
        Some(Established { connection, is_http2 })
    }
}

/// Gives each connection to a serving thread, or closes it so that its client goes elsewhere.
async fn accept(listener: Listener, intake: Arc<Intake>, limit: Arc<ConnectionLimit>) {
    // The tasks of the connections that have sent no request yet. When core stops, this set is
    // dropped, which closes them.
    let mut opening = JoinSet::new();
    loop {
        // Remove the tasks that have finished.
        while opening.try_join_next().is_some() {}
        let socket = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                limit.context.readiness.note_not_accepting(error.to_string());
                sleep(ACCEPT_RETRY_PAUSE).await;
                continue;
            }
        };
        let has_tls = intake.handshakes.is_some();
        // Until its client has authenticated, a connection is charged to a separate memory budget.
        let memory = intake.threads.unauthenticated.connect(socket.address().ip().into(), has_tls);
        let slot = limit.admit(socket.address(), has_tls, &memory);
        let is_beyond_limit = slot.is_beyond_limit();
        opening.spawn(Arc::clone(&intake).hand_to_thread(socket, slot, memory, Arc::clone(&limit)));
        if has_tls || is_beyond_limit {
            // Let the handshakes under way proceed first. A flood of new connections then waits in
            // the kernel's backlog instead of displacing them.
            tokio::task::yield_now().await;
        }
    }
}
