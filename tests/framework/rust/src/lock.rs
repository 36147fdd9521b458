//! Locks between tests, which may run in different processes.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

/// A whole suite may wait for one lock.
const WAIT_LIMIT: Duration = Duration::from_secs(1200);

/// An abstract Unix socket. Its name is unique in the network namespace, as a port is. It belongs
/// to no user, and the kernel frees it when the process exits.
#[derive(Debug)]
pub struct Lock {
    _socket: UnixDatagram,
}

impl Lock {
    /// `None` if another test holds it.
    pub fn try_take(name: &str) -> Option<Self> {
        let address = SocketAddr::from_abstract_name(format!("metastore-tests-{name}"));
        match UnixDatagram::bind_addr(&address.expect("a short name")) {
            Ok(socket) => Some(Self { _socket: socket }),
            Err(error) if error.kind() == ErrorKind::AddrInUse => None,
            Err(error) => panic!("cannot take the lock {name}: {error}"),
        }
    }

    /// Blocks the thread until no other test holds it.
    pub fn take(name: &str) -> Self {
        let deadline = Instant::now() + WAIT_LIMIT;
        loop {
            if let Some(lock) = Self::try_take(name) {
                return lock;
            }
            assert!(Instant::now() < deadline, "another test still holds the lock {name}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
