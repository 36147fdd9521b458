//! etcd's v3 API: the handlers, a file for each service, and what they share.
//!
//! docs/compatibility.md says what is served of each RPC, and which test shows it.
//!
//! | question | file |
//! |---|---|
//! | which requests are malformed, or cost too much | `check.rs`, `compares.rs` |
//! | how a request becomes a command | `convert.rs` |
//! | how a response gets its rows and its header | `answer.rs`, `draft.rs`, `lease_keys.rs`, `header.rs` |
//! | which code and text an error has | `status.rs` |
//! | which version of etcd clients are told | `version.rs` |

pub mod answer;
pub mod auth;
pub mod check;
pub mod cluster;
pub mod compares;
pub mod convert;
pub mod draft;
pub mod header;
pub mod health;
pub mod kv;
pub mod lease;
mod lease_keys;
pub mod maintenance;
pub mod range_stream;
pub mod status;
pub mod version;
pub mod watch;
