//! The sockets of both ports, their TLS, and the threads that serve the connections of clients.

pub(super) mod authority;
mod backpressure;
mod coalescing;
mod connection_limit;
pub(super) mod handshake;
mod http1;
mod http1_socket;
mod http1_state;
mod http2;
mod http2_accounting;
mod http2_response;
mod linger;
pub(super) mod listener;
pub(super) mod mailboxes;
mod receive_buffer;
pub(super) mod serving;
mod serving_thread;
mod slots;
pub(super) mod sockets;
pub(super) mod srv;
pub(super) mod systemd;
pub(super) mod tls;
mod traffic;
mod unsent;

pub(super) use http2::PENDING_RESETS_MAX;
