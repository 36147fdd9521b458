//! The store, in layers. ARCHITECTURE.md says which layer may use which, and follows a Put through
//! the files.
//!
//! - [`metastore_domain`], a crate of its own: the rules, as pure functions.
//! - [`disk`]: how much space the disk has, and what its errors mean.
//! - [`store`]: the rows on the disk.
//! - [`raft`]: consensus, and its log.
//! - [`replica`]: the logic of one member, which applies the committed entries.
//! - [`tls`]: certificates, and the connections of both ports.
//! - [`rpc`]: the errors that are returned to clients, and connections to other hosts.
//! - [`source`]: the client of another cluster, for a standby or a restore.
//! - [`api`]: decodes and checks requests, and encodes responses.
//!
//! [`server`] connects the layers and starts the threads. Before that, [`format1`] migrates data of
//! the old storage format.

pub mod api;
mod cgroup;
pub mod clock;
pub mod disk;
pub mod format1;
mod log_throttle;
pub mod raft;
pub mod replica;
pub mod restore;
pub mod rpc;
pub mod server;
pub mod source;
pub mod store;
pub mod tls;
