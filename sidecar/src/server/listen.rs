//! Listens on the port of probes and metrics.

use std::io;
use std::net::SocketAddr;

use metastore_settings::ListenSettings;
use metastore_settings::listen;
use tokio::net::TcpListener;

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// Listens on an address; a wildcard serves IPv4 and IPv6. Must be called inside a tokio runtime.
pub fn bind(address: SocketAddr, settings: &ListenSettings) -> io::Result<TcpListener> {
    let shares_port = false;
    let socket = listen::bind(address, settings, shares_port)?;
    socket.set_nonblocking(true)?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}
