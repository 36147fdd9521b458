//! Binds TCP addresses, in the same way for core, the sidecar and `validate`.
//!
//! As in etcd, both `0.0.0.0` and `[::]` serve IPv4 and IPv6. Such a socket reports an IPv4 client
//! as `::ffff:a.b.c.d`, so callers must convert the addresses that they accept.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

use crate::ListenSettings;

/// EAFNOSUPPORT, for which the standard library has no `ErrorKind`.
const FAMILY_NOT_SUPPORTED: i32 = 97;

/// Returns the address to bind for `address`. `0.0.0.0` becomes `[::]`, which serves both families,
/// unless a setting names an IPv6 address with the same port.
pub fn widened(address: SocketAddr, settings: &ListenSettings) -> SocketAddr {
    if address.ip() == Ipv4Addr::UNSPECIFIED && !settings.ipv6_ports.contains(&address.port()) {
        SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port())
    } else {
        address
    }
}

/// Binds the address, but does not listen yet. `shares_port` sets SO_REUSEPORT.
///
/// A wildcard address falls back to IPv4 on a machine without IPv6. `0.0.0.0` also falls back to
/// IPv4 if another process holds the port for IPv6 only.
pub fn bind(
    address: SocketAddr,
    settings: &ListenSettings,
    shares_port: bool,
) -> io::Result<Socket> {
    let wide = widened(address, settings);
    let bind = |address| bind_exactly(address, shares_port);
    let ipv4 = || bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port()));
    match bind(wide) {
        Err(_) if wide != address => {
            // If the port is not even free for IPv4, that error is the result.
            drop(ipv4()?);
            // It is free for IPv4. A process that held both families may have exited just now, so
            // both families are tried once more before the socket is limited to IPv4.
            bind(wide).or_else(|_| ipv4())
        }
        Err(error) if address.ip().is_unspecified() && is_address_missing(&error) => ipv4(),
        bound => bound,
    }
}

fn bind_exactly(address: SocketAddr, shares_port: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Without SO_REUSEADDR the kernel refuses the port for a minute after a restart.
    socket.set_reuse_address(true)?;
    if shares_port {
        socket.set_reuse_port(true)?;
    }
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Whether the error means that this machine does not have the address, or its family.
pub fn is_address_missing(error: &io::Error) -> bool {
    error.kind() == ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(FAMILY_NOT_SUPPORTED)
}

/// Returns the error that would keep core from listening on the addresses of one URL, by binding
/// and releasing each. `localhost` has two addresses, and it is enough if the machine has one of
/// them.
pub fn bind_error(addresses: Vec<SocketAddr>, settings: &ListenSettings) -> Option<io::Error> {
    let mut missing = None;
    let mut is_free = false;
    for address in addresses {
        match bind(address, settings, false) {
            Ok(_socket) => is_free = true,
            Err(error) if is_address_missing(&error) => missing = Some(error),
            Err(error) => return Some(error),
        }
    }
    if is_free { None } else { missing }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_is_free_until_a_process_listens() {
        let settings = crate::read_with([], []).unwrap().0.listen;
        let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let listener = TcpListener::bind(local(0)).unwrap();
        let address = listener.local_addr().unwrap();
        let kind = |addresses| bind_error(addresses, &settings).map(|error| error.kind());
        assert_eq!(kind(vec![local(0), address]), Some(ErrorKind::AddrInUse));
        drop(listener);
        assert_eq!(kind(vec![address]), None);
        let other = "192.0.2.1:1".parse().unwrap();
        assert_eq!(kind(vec![other]), Some(ErrorKind::AddrNotAvailable));
        assert_eq!(kind(vec![other, local(0)]), None, "one of two addresses may be missing");
    }
}
