//! The sockets of both ports, their TLS, and the threads that serve the connections of clients.

pub(super) mod handshake;
pub(super) mod listener;
pub(super) mod serving;
pub(super) mod tls;
mod yielding;
