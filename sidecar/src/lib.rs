//! The sidecar of core: answers probes, compacts history and shows metrics.
//!
//! It never decides about consistency and never writes data. It asks core over the admin socket and
//! keeps the answers in memory, so that it answers probes while core is stopped.
//!
//! ```text
//!  core ◄── core_client ◄─┬─ health::observer ──► Observation ─┬─► health::evaluate ──► Verdict
//!                         ├─ metrics::core                     ├─► disk, compaction
//!                         ├─ compaction::scheduler             ├─► report
//!                         └─ core_settings ◄── reload          └─► core_settings
//!
//!  clients ──► serve ──► router ──► probes, page ──► app_state (the newest result of each task)
//! ```

pub mod app;
pub mod arguments;
pub mod status;
pub mod validate;

pub mod core_client;
pub mod core_settings;
pub mod health;

pub mod compaction;
pub mod disk;
pub mod metrics;
pub mod report;

pub mod app_state;
pub mod guard;
pub mod page;
pub mod probes;
pub mod router;
pub mod serve;

pub mod json;
pub mod listen;
pub mod reload;
pub mod telemetry;
pub mod tunable;
pub mod wall_clock;
pub mod words;

#[cfg(test)]
mod fake_core;
