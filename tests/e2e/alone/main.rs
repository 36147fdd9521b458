//! Core without a sidecar, as an operator of etcd runs it: listeners, logs, compaction, discovery
//! and systemd.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod addresses;
mod compaction;
mod directory;
mod discovery;
mod explain;
mod first_start;
mod harness;
mod listeners;
mod logs;
mod spellings;
mod swap;
mod systemd;
mod units;
mod unread_log;
