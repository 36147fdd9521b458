//! Loopback ports that no other test uses.

use std::net::TcpListener;
use std::ops::Range;

use parking_lot::Mutex;
use rand::seq::SliceRandom;

use crate::lock::Lock;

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

/// Reserves 100 ports until this process exits.
fn reserve_ports() -> Range<u16> {
    static LOCKS: Mutex<Vec<Lock>> = Mutex::new(Vec::new());
    let mut firsts: Vec<u16> = (12_000..31_000).step_by(100).collect();
    firsts.shuffle(&mut rand::rng());
    for first in firsts {
        if let Some(lock) = Lock::try_take(&format!("ports-{first}")) {
            LOCKS.lock().push(lock);
            return first..first + 100;
        }
    }
    panic!("other tests have reserved all ports from 12000 to 31000")
}
