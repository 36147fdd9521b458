//! Access to this host: its files, its programs, and systemd or the kubelet, which run its servers.
//!
//! `service.rs` reads the settings of a server from a unit (`systemd.rs`, `unit_files.rs`) or from
//! the manifest of a static Pod (`manifest.rs`). `servers.rs` finds out which servers run, and
//! stops and starts them. On a kubeadm node, it uses `pods.rs` for that. `records.rs` stores the
//! progress of the migration.

pub(crate) mod files;
pub(crate) mod manifest;
pub(crate) mod pods;
pub(crate) mod programs;
pub(crate) mod records;
mod servers;
mod service;
pub(crate) mod systemd;
mod unit_files;

pub(crate) use metastore_settings::SETTINGS_FILE;
pub(crate) use servers::Host;
pub(crate) use service::{Invocation, Service};
