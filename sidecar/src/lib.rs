//! The sidecar of core: answers probes, compacts history, stores backups and shows metrics.
//!
//! It never decides about consistency and never writes data. It asks core over the admin socket and
//! keeps the responses in memory, so that it answers probes while core is stopped.
//!
//! ```text
//!  core ◄── admin ◄─┬─ health::observer ──► Observation ─┬─► health::evaluate ──► Verdict
//!                   ├─ metrics::core                     ├─► disk, compaction, backup
//!                   ├─ compaction::scheduler             ├─► findings ──► report
//!                   └─ reload::core_settings             └─► reload::core_settings
//!
//!  clients ──► server ──► server::state (the newest result of each task)
//! ```
//!
//! The command `rollout` is no sidecar: it runs in a pod of its own, and replaces outdated pods.

pub mod admin;
pub mod cli;
pub mod server;
pub mod validate;

pub mod health;

pub mod backup;
pub mod compaction;
pub mod disk;
pub mod findings;
pub mod kubernetes;
pub mod metrics;
pub mod report;

pub mod earlier_releases;
pub mod reload;
pub mod tunable;
pub mod wall_clock;
