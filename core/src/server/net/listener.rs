//! The client port. It is bound at the start, so that a second process fails at once, and accepts
//! connections when the store is ready to serve.

use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_proto::config::ListenUrl;
use socket2::{Domain, Socket, TcpKeepalive, Type};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

use super::handshake::Handshakes;
use super::serving::{Open, ServingThreads};
use crate::domain::Fault;
use crate::replica::MemberStatus;
use crate::tls::{self, Connection, Side};

/// Connections that may wait in the kernel to be accepted. Further clients have to retry.
const BACKLOG: i32 = 1024;
/// Time until accepting is tried again.
const RETRY: Duration = Duration::from_millis(50);
/// The connection of a client that has acknowledged nothing for this time is closed: the client has
/// lost its power or its network. TCP sends probes from half of this time on.
const GONE: Duration = Duration::from_secs(120);
/// Connections in each stage of a TLS handshake, if core may open enough files.
const HANDSHAKES_MAX: usize = 1024;

/// A socket, and what the URLs with its address ask for.
pub(crate) struct Bound {
    pub socket: Socket,
    address: SocketAddr,
    pub has_plain: bool,
    pub has_tls: bool,
}

/// Binds all URLs. `variable` is the setting that has them.
pub(crate) fn bind(urls: &[ListenUrl], variable: &str) -> Result<Vec<Bound>, Fault> {
    let mut bound: Vec<Bound> = Vec::new();
    for url in urls {
        let mut failed = None;
        let (has_plain, has_tls) = (!url.has_tls(), url.has_tls());
        for address in url.addresses() {
            if let Some(shared) = bound.iter_mut().find(|it| it.address == address) {
                shared.has_plain |= has_plain;
                shared.has_tls |= has_tls;
                continue;
            }
            match bind_one(address) {
                Ok(socket) => bound.push(Bound { socket, address, has_plain, has_tls }),
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                    return Err(Fault::taken(format!(
                        "{}: another process listens on {address}; stop it, or set {variable} to \
                         another port",
                        url.text
                    )));
                }
                Err(error) => failed = Some((address, error)),
            }
        }
        // One of localhost's two addresses may not exist on this machine.
        let is_bound = bound.iter().any(|it| url.addresses().contains(&it.address));
        if let (Some((address, error)), false) = (failed, is_bound) {
            let why = match error.kind() {
                std::io::ErrorKind::PermissionDenied => {
                    format!("core is not allowed to listen on port {}", address.port())
                }
                _ => format!("cannot listen on {address}: {error}"),
            };
            return Err(Fault::taken(format!(
                "{}: {why}; set {variable} to another address or port",
                url.text
            )));
        }
    }
    Ok(bound)
}

fn bind_one(address: SocketAddr) -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // `[::]` means both families, as for etcd.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    // Accepted sockets inherit these.
    let keepalive = TcpKeepalive::new().with_time(GONE / 2).with_interval(GONE / 8);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(GONE))?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// The tasks that accept connections.
pub(crate) struct Acceptor {
    tasks: Vec<JoinHandle<()>>,
}

impl Acceptor {
    pub(crate) fn stop(self) {
        for task in self.tasks {
            task.abort();
        }
    }
}

pub(crate) fn listen(
    sockets: Vec<Bound>,
    threads: &ServingThreads,
    status: &Arc<MemberStatus>,
    connections_max: usize,
) -> Result<Acceptor, Fault> {
    let mut tasks = Vec::new();
    // Unfinished handshakes take at most half of the connections.
    let stage_max = HANDSHAKES_MAX.min(connections_max / 4);
    let handshakes =
        tls::port(Side::Client).map(|port| Arc::new(Handshakes::new(Arc::clone(port), stage_max)));
    for Bound { socket, has_plain, has_tls, .. } in sockets {
        let handshakes = handshakes.clone().filter(|_| has_tls);
        let runtime =
            handshakes.as_ref().map_or_else(Handle::current, |it| it.port.runtime.clone());
        let _entered = runtime.enter();
        let listener = begin(socket).map_err(|error| match error.kind() {
            std::io::ErrorKind::AddrInUse => Fault::taken(
                "another process listens on the client port; stop it, or set \
                 METASTORE_LISTEN_CLIENT_URLS to another port",
            ),
            _ => Fault::taken(format!("cannot listen for clients: {error}")),
        })?;
        let intake = Arc::new(Intake { threads: threads.clone(), handshakes, has_plain });
        tasks.push(runtime.spawn(accept(listener, intake, Arc::clone(status), connections_max)));
    }
    Ok(Acceptor { tasks })
}

pub(crate) fn begin(socket: Socket) -> std::io::Result<TcpListener> {
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    TcpListener::from_std(StdListener::from(socket))
}

/// The way from one socket to the serving threads.
struct Intake {
    threads: ServingThreads,
    /// `None`: the socket serves only plain text.
    handshakes: Option<Arc<Handshakes>>,
    has_plain: bool,
}

impl Intake {
    /// `None`: the connection has ended before its first request.
    async fn take(self: Arc<Self>, socket: tls::Socket, open: Open) -> Option<()> {
        let (connection, is_http2) = if let Some(handshakes) = &self.handshakes {
            handshakes.take(socket, self.has_plain).await?
        } else {
            let mut connection = Connection::plain(socket);
            let is_http2 = connection.is_http2().await.ok()?;
            connection.detach().ok()?;
            (connection, is_http2)
        };
        self.threads.take(connection, is_http2, open).await;
        Some(())
    }
}

/// Gives each connection to a serving thread. While `connections_max` are open, others wait to be
/// accepted: the store needs the remaining file descriptors.
async fn accept(
    listener: TcpListener,
    intake: Arc<Intake>,
    status: Arc<MemberStatus>,
    connections_max: usize,
) {
    let mut has_warned = false;
    // Connections without a request. They are closed when core stops, because this is dropped.
    let mut silent = JoinSet::new();
    loop {
        while silent.try_join_next().is_some() {}
        if status.connections.load(Ordering::Relaxed) >= connections_max {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    connections_max,
                    "new clients have to wait; allow more open files (ulimit -n)"
                );
            }
            tokio::time::sleep(RETRY).await;
            continue;
        }
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(RETRY).await;
                continue;
            }
        };
        drop(stream.set_nodelay(true));
        let (socket, open) = (tls::Socket::new(stream, address), Open::count(&status.connections));
        silent.spawn(Arc::clone(&intake).take(socket, open));
        if intake.handshakes.is_some() {
            // Handshakes under way come first: a crowd waits in the kernel, and displaces none.
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::*;

    #[test]
    fn the_connection_of_a_client_without_power_is_closed() {
        let socket = bind_one(([127, 0, 0, 1], 0).into()).unwrap();
        socket.listen(1).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        let _client = std::net::TcpStream::connect(address).unwrap();
        let (accepted, _peer) = StdListener::from(socket).accept().unwrap();
        let accepted = SockRef::from(&accepted);
        assert!(accepted.keepalive().unwrap());
        assert_eq!(accepted.tcp_keepalive_time().unwrap(), GONE / 2);
        assert_eq!(accepted.tcp_user_timeout().unwrap(), Some(GONE));
    }
}
