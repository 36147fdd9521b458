//! etcd's v3 API: the handlers, a file for each service, and what they share.
//!
//! docs/reference/compatibility.md says what is served of each RPC.
//!
//! | question | file |
//! |---|---|
//! | which requests are malformed, or cost too much | `check.rs`, `compares.rs` |
//! | how a request becomes a command | `convert.rs` |
//! | how a response gets its rows and its header | `responses.rs`, `builder.rs`, `lease_keys.rs`, `api/worker/header.rs` |
//! | which code and text an error has | `api/status.rs` |
//! | which version of etcd clients are told | `api/version.rs` |

pub mod auth;
pub mod builder;
pub mod check;
pub mod cluster;
pub mod compares;
pub mod convert;
pub mod health;
pub mod kv;
pub mod lease;
mod lease_keys;
pub mod maintenance;
pub mod range_stream;
pub mod responses;
pub mod watch;
