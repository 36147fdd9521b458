//! The gRPC code that the servers in `api` share with the client in `source`: the errors that
//! etcd's clients recognize (`status.rs`), and connections to other hosts (`connect.rs`,
//! `names.rs`).

pub mod connect;
pub mod names;
pub mod status;

/// The length of the prefix of each gRPC message: a compression flag (1 byte), and the length of
/// the message (4 bytes).
pub const PREFIX_LEN: usize = 5;
