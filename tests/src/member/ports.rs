//! Loopback ports that no other test uses.

use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use parking_lot::Mutex;
use rand::seq::SliceRandom;

/// The next free loopback port. It is below the range from which the kernel takes ports for
/// outgoing connections, so no other process takes it between two starts. No other test gets it,
/// not even one of a suite that runs at the same time.
pub fn free_port() -> u16 {
    static BLOCK: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut block = BLOCK.lock();
    loop {
        match block.next() {
            Some(port) if TcpListener::bind(("127.0.0.1", port)).is_ok() => return port,
            Some(_taken) => {}
            None => *block = reserve_ports(),
        }
    }
}

/// Reserves 100 ports for this process. An abstract Unix socket is the lock: its name is unique in
/// the network namespace, and the kernel frees it when the process exits.
fn reserve_ports() -> Range<u16> {
    static LOCKS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());
    let mut firsts: Vec<u16> = (12_000..31_000).step_by(100).collect();
    firsts.shuffle(&mut rand::rng());
    for first in firsts {
        let name = SocketAddr::from_abstract_name(format!("metastore-tests-ports-{first}"));
        if let Ok(lock) = UnixDatagram::bind_addr(&name.expect("a short name")) {
            LOCKS.lock().push(lock);
            return first..first + 100;
        }
    }
    panic!("other tests have reserved all ports from 12000 to 31000")
}
