//! What the servers of `api` and the client in `source` both need of gRPC: the errors that etcd's
//! clients know, and connections to other hosts.

pub mod connect;
pub mod names;
pub mod status;

/// The prefix of each message: a flag for compression (1 byte), and the message's length (4 bytes).
pub const PREFIX_LEN: usize = 5;
