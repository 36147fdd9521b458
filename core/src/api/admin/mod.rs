//! The admin API, which core serves to the sidecar on a Unix socket: `proto/metastore/admin/v1`.
//!
//! To report another value to the sidecar: keep it in `MemberStatus` (`replica/status/`), add a
//! field to `admin.proto`, and fill it in `observe.rs`.

mod backups;
mod checkpoints;
mod compaction;
mod first_start;
pub mod observe;
mod pod;
mod reports;
mod requests;
mod service;
mod stopping;
mod take_over;
mod undo;
mod usage;

pub use backups::BackupsService;
pub use compaction::compact_without_sidecar;
pub use reports::wrong_peer_url;
pub use service::AdminService;
