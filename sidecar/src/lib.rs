//! The sidecar, which runs beside each core (the store itself). It answers probes, schedules the
//! compaction of history, stores backups and serves metrics.
//!
//! The sidecar makes no decision that affects consistency, and never writes the store's data. It
//! polls core over the admin socket and keeps the responses in memory, so it can answer probes even
//! while core is stopped.
//!
//! ```text
//!  core ◄── admin ◄─┬─ health::observer ──► Observation ─┬─► health::evaluate ──► Verdict
//!                   ├─ metrics::core                     ├─► disk, compaction, backup
//!                   ├─ compaction::scheduler             ├─► findings ──► report
//!                   ├─ earlier_store                     ├─► earlier_store
//!                   └─ reload::core_settings             └─► reload::core_settings
//!
//!  clients ──► server ──► server::state (the newest result of each task)
//! ```
//!
//! The same program also contains the command `rollout`, which does not run beside a core. It runs
//! in a pod of its own, and replaces outdated pods.

pub mod admin;
pub mod cli;
pub mod server;
pub mod validate;

pub mod health;

pub mod backup;
pub mod compaction;
pub mod disk;
pub mod earlier_store;
pub mod findings;
pub mod kubernetes;
pub mod metrics;
pub mod report;

pub mod reload;
pub mod tunable;
pub mod wall_clock;
