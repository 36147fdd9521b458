//! The handlers of etcd's v3 API, with a file or folder for each service. They share the validation
//! of requests (`check.rs`), the conversion to commands (`convert.rs`) and the encoding of
//! responses (`responses.rs`, `builder.rs`).
//!
//! docs/concepts/compatibility.md describes how far each RPC is supported.

pub mod auth;
pub mod builder;
pub mod check;
pub mod cluster;
pub mod convert;
pub mod health;
pub mod kv;
pub mod lease;
pub mod locks;
pub mod maintenance;
mod range_reads;
pub mod range_stream;
pub mod responses;
pub mod snapshot;
pub mod watch;
