//! The commands of `metastore-sidecar`, one file each, and what they share.

pub mod arguments;
pub mod backup;
pub mod backups;
pub mod rollout;
pub mod serve;
pub mod status;
pub mod usage;
pub mod validate;

pub mod app;
mod process;
