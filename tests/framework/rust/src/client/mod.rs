//! Clients for tests: etcd's API, raw gRPC frames, the JSON gateway and plain HTTP.

mod access;
pub mod errors;
pub mod etcd;
pub mod gateway;
pub mod http;
pub mod keep_alive;
pub mod raw;
pub mod requests;
pub mod response;
pub mod watching;

pub use access::Access;
pub use etcd::{CallResult, Client, TIMEOUT, assert_refused, keys, numbered, revision};
