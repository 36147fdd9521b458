//! The commands of `metastore-sidecar`.

pub mod arguments;
pub mod status;
