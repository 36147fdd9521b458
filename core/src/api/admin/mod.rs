//! The admin API, which core serves to the sidecar on a Unix socket: `proto/metastore/admin/v1`.
//!
//! To tell the sidecar another number: keep it on the board (`replica/status/mod.rs`), add a field to
//! `admin.proto`, and fill it in `observe.rs`. What clients ask for is in `clients.rs` and `requests.rs`, and the other
//! members are in `members.rs`.

mod alarm;
mod clients;
mod members;
pub mod observe;
mod requests;
mod service;

pub use service::AdminService;
