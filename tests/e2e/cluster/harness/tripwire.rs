//! A port that no member may dial.

use std::net::TcpListener;

pub(crate) struct Tripwire(TcpListener);

impl Tripwire {
    pub(crate) fn at(address: &str) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    pub(crate) fn assert_untouched(&self) {
        assert!(self.0.accept().is_err(), "{} was dialled", self.0.local_addr().unwrap());
    }
}
