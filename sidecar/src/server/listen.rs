//! Listens on the port of probes and metrics.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// Listens on an address. The IPv6 wildcard includes IPv4, and on a machine without IPv6 it is the
/// IPv4 wildcard.
///
/// Must be called inside a tokio runtime.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    bind_exactly(address).or_else(|error| match without_ipv6(address, &error) {
        Some(fallback) => bind_exactly(fallback),
        None => Err(error),
    })
}

fn bind_exactly(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // Without SO_REUSEADDR the kernel refuses the port for a minute after a restart.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// The IPv4 wildcard for the IPv6 one, if the error means that the machine has no IPv6.
fn without_ipv6(address: SocketAddr, error: &io::Error) -> Option<SocketAddr> {
    let is_wildcard = address.is_ipv6() && address.ip().is_unspecified();
    (is_wildcard && is_address_missing(error))
        .then(|| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port()))
}

/// Whether the error means that this machine does not have the address.
pub fn is_address_missing(error: &io::Error) -> bool {
    let missing = [Errno::AFNOSUPPORT, Errno::ADDRNOTAVAIL].map(Errno::raw_os_error);
    error.raw_os_error().is_some_and(|code| missing.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn os_error(errno: Errno) -> io::Error {
        io::Error::from_raw_os_error(errno.raw_os_error())
    }

    #[test]
    fn only_a_missing_ipv6_falls_back_to_ipv4() {
        let wildcard: SocketAddr = "[::]:2381".parse().unwrap();
        let ipv4 = "0.0.0.0:2381".parse().ok();
        let one: SocketAddr = "[::1]:2381".parse().unwrap();
        assert_eq!(without_ipv6(wildcard, &os_error(Errno::AFNOSUPPORT)), ipv4);
        assert_eq!(without_ipv6(wildcard, &os_error(Errno::ADDRNOTAVAIL)), ipv4);
        assert_eq!(without_ipv6(wildcard, &os_error(Errno::ADDRINUSE)), None);
        assert_eq!(without_ipv6(one, &os_error(Errno::ADDRNOTAVAIL)), None);
    }

    #[tokio::test]
    async fn a_port_in_use_is_an_error() {
        let first = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let error = bind(first.local_addr().unwrap()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
