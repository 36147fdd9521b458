//! Binds the TCP and Unix sockets of listen URLs, and accepts their connections.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener as StdListener};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use metastore_domain::Fault;
use metastore_settings::listen::{self, widened};
use metastore_settings::{ListenSettings, ListenUrl, covers};
use socket2::{Domain, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, UnixListener};

use crate::tls;

/// Connections that may wait in the kernel to be accepted. Further clients have to retry.
const BACKLOG: i32 = 1024;
/// The connection of a client that has acknowledged nothing for this time is closed: the client has
/// lost its power or its network. TCP sends probes from half of this time on.
const DEAD_CLIENT_TIMEOUT: Duration = Duration::from_secs(120);

/// A bound socket. Several URLs may share it, so it can serve both plain text and TLS.
pub(crate) struct Bound {
    socket: Socket,
    place: Place,
    file: Option<SocketFile>,
    pub has_plain: bool,
    pub has_tls: bool,
}

#[derive(PartialEq, Eq)]
enum Place {
    Address(SocketAddr),
    File(PathBuf),
}

/// Removes the file of a Unix socket when it is dropped, unless another file has replaced it.
pub(crate) struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self.path.symlink_metadata().is_ok_and(|it| it.ino() == self.inode) {
            // If the removal fails, the next start replaces the file.
            drop(std::fs::remove_file(&self.path));
        }
    }
}

pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    pub(crate) async fn accept(&self) -> io::Result<tls::Socket> {
        match self {
            Self::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                // This fails only for a connection that has ended, which its first use notices.
                drop(stream.set_nodelay(true));
                // A socket for both families reports an IPv4 client as `::ffff:a.b.c.d`.
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                Ok(tls::Socket::new(stream, address))
            }
            Self::Unix(listener) => {
                let (stream, _address) = listener.accept().await?;
                Ok(tls::Socket::unix(stream))
            }
        }
    }
}

impl Bound {
    fn new(socket: Socket, place: Place, url: &ListenUrl, file: Option<SocketFile>) -> Self {
        Self { socket, place, file, has_plain: !url.has_tls(), has_tls: url.has_tls() }
    }

    /// Takes the guard of a Unix socket's file. The file is removed when the caller drops the
    /// guard.
    pub(crate) fn take_file(&mut self) -> Option<SocketFile> {
        self.file.take()
    }

    /// `None` for a Unix socket.
    pub(crate) fn tcp_socket(&self) -> Option<SockRef<'_>> {
        matches!(self.place, Place::Address(_)).then(|| SockRef::from(&self.socket))
    }

    /// Starts to listen, and registers the socket with the current runtime.
    pub(crate) fn into_listener(self) -> io::Result<Listener> {
        self.socket.listen(BACKLOG)?;
        self.socket.set_nonblocking(true)?;
        match self.place {
            Place::Address(_) => {
                TcpListener::from_std(StdListener::from(self.socket)).map(Listener::Tcp)
            }
            Place::File(_) => UnixListener::from_std(self.socket.into()).map(Listener::Unix),
        }
    }
}

/// Binds all URLs. `variable` names their setting in error messages.
pub(crate) fn bind(
    urls: &[ListenUrl],
    variable: &str,
    settings: &ListenSettings,
) -> Result<Vec<Bound>, Fault> {
    let mut bound: Vec<Bound> = Vec::new();
    for url in urls {
        if let Some(path) = url.socket_path() {
            let place = Place::File(path.to_owned());
            let is_shared = share_existing_socket(&mut bound, &place, url);
            if !is_shared {
                let (socket, file) = bind_file(path).map_err(|why| {
                    Fault::in_use(format!("{}: {why}, or set {variable} to another path", url.text))
                })?;
                bound.push(Bound::new(socket, place, url, Some(file)));
            }
            continue;
        }
        bind_addresses(&mut bound, url, urls, settings)
            .map_err(|(address, error)| bind_fault(url, address, &error, variable))?;
    }
    Ok(bound)
}

fn bind_fault(url: &ListenUrl, address: SocketAddr, error: &io::Error, variable: &str) -> Fault {
    let why = match error.kind() {
        ErrorKind::AddrInUse => format!("another process listens on {address}"),
        ErrorKind::PermissionDenied => {
            format!("core is not allowed to listen on port {}", address.port())
        }
        _ => format!("cannot listen on {address}: {error}"),
    };
    let remedy = match error.kind() {
        ErrorKind::AddrInUse => format!("stop it, or set {variable} to another port"),
        _ => format!("set {variable} to another address or port"),
    };
    Fault::in_use(format!("{}: {why}; {remedy}", url.text))
}

/// Binds the addresses of `url`, which is one of `urls`.
///
/// A wildcard address among `urls`, such as `0.0.0.0`, may cover a specific address on the same
/// port. The wildcard's socket then serves both URLs, unless the schemes on that port differ: plain
/// text that is meant for loopback must not be served on every address. In that case two sockets
/// share the port, and the kernel prefers the more specific one.
fn bind_addresses(
    bound: &mut Vec<Bound>,
    url: &ListenUrl,
    urls: &[ListenUrl],
    settings: &ListenSettings,
) -> Result<(), (SocketAddr, io::Error)> {
    let urls_on_port =
        || urls.iter().filter(|it| it.port == url.port && it.socket_path().is_none());
    let has_one_scheme = urls_on_port().all(|it| it.has_tls() == url.has_tls());
    let addresses_on_port: Vec<_> = urls_on_port().flat_map(ListenUrl::addresses).collect();
    // `widened` gives the address that is really bound, such as `[::]` for `0.0.0.0`.
    let is_covered_by_wildcard = |address: &SocketAddr| {
        addresses_on_port
            .iter()
            .any(|other| other != address && covers(widened(*other, settings), *address))
    };
    let shares_port = !has_one_scheme && addresses_on_port.iter().any(is_covered_by_wildcard);
    let mut last_failure = None;
    let mut is_served = false;
    for address in url.addresses() {
        let place = Place::Address(address);
        if has_one_scheme && is_covered_by_wildcard(&address) {
            is_served = true;
            continue;
        }
        let is_shared = share_existing_socket(bound, &place, url);
        if is_shared {
            is_served = true;
            continue;
        }
        match bind_one(address, settings, shares_port) {
            Ok(socket) => {
                bound.push(Bound::new(socket, place, url, None));
                is_served = true;
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => return Err((address, error)),
            Err(error) => last_failure = Some((address, error)),
        }
    }
    // One served address is enough: one of localhost's two addresses may not exist on this machine.
    match last_failure {
        Some(failure) if !is_served => Err(failure),
        _ => Ok(()),
    }
}

/// If a socket is already bound at `place`, makes it serve `url` too, and returns `true`.
fn share_existing_socket(bound: &mut [Bound], place: &Place, url: &ListenUrl) -> bool {
    let Some(shared) = bound.iter_mut().find(|it| it.place == *place) else { return false };
    shared.has_plain |= !url.has_tls();
    shared.has_tls |= url.has_tls();
    true
}

fn bind_one(
    address: SocketAddr,
    settings: &ListenSettings,
    shares_port: bool,
) -> io::Result<Socket> {
    let socket = listen::bind(address, settings, shares_port)?;
    if widened(address, settings).is_ipv6() && socket.local_addr()?.is_ipv4() {
        tracing::info!(%address, "IPv6 is not available on this port, so core serves only IPv4");
    }
    // Accepted sockets inherit these options. Four probes fit into the second half of the timeout.
    let keepalive = TcpKeepalive::new()
        .with_time(DEAD_CLIENT_TIMEOUT / 2)
        .with_interval(DEAD_CLIENT_TIMEOUT / 8);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(DEAD_CLIENT_TIMEOUT))?;
    Ok(socket)
}

/// Binds a Unix socket. An existing file is replaced only if it is a stale socket, on which no
/// process listens. The new socket listens at once, so that a second process does not consider it
/// stale. Its mode follows the umask, as in etcd.
///
/// An error ends with a remedy, to which the caller adds an alternative.
fn bind_file(path: &Path) -> Result<(Socket, SocketFile), String> {
    let cannot = |error: io::Error| format!("cannot listen there: {error}; check the directory");
    let address = SockAddr::unix(path).map_err(cannot)?;
    let new_socket = || Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None).map_err(cannot);
    if let Ok(found) = path.symlink_metadata() {
        if !found.file_type().is_socket() {
            return Err("this file is not a socket; remove it".to_owned());
        }
        match new_socket()?.connect(&address) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                std::fs::remove_file(path).map_err(cannot)?;
            }
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(cannot(error)),
            // The connection succeeded, or the listener's backlog is full.
            _ => return Err("another process listens on this socket; stop it".to_owned()),
        }
    }
    let socket = new_socket()?;
    socket.bind(&address).and_then(|()| socket.listen(BACKLOG)).map_err(cannot)?;
    metastore_messages::file_modes::follow_inherited_umask(path).map_err(cannot)?;
    let inode = path.symlink_metadata().map_err(cannot)?.ino();
    Ok((socket, SocketFile { path: path.to_owned(), inode }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connection_of_a_client_without_power_is_closed() {
        let settings = metastore_settings::read_with([], []).unwrap().0.listen;
        let socket = bind_one(([127, 0, 0, 1], 0).into(), &settings, false).unwrap();
        socket.listen(1).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        let _client = std::net::TcpStream::connect(address).unwrap();
        let (accepted, _peer) = StdListener::from(socket).accept().unwrap();
        let accepted = SockRef::from(&accepted);
        assert!(accepted.keepalive().unwrap());
        assert_eq!(accepted.tcp_keepalive_time().unwrap(), DEAD_CLIENT_TIMEOUT / 2);
        assert_eq!(accepted.tcp_user_timeout().unwrap(), Some(DEAD_CLIENT_TIMEOUT));
    }
}
