//! The facts from which sidecars make their findings (`proto/metastore/admin/v1/facts.proto`).
//!
//! `sampler.rs` measures this member once a second, into `api/telemetry/measured.rs`, and `own.rs`
//! composes its report. The other members fetch that report with their pings, and keep it
//! (`api/transport/peer_facts.rs`). Core only measures: the thresholds are in the sidecar.

mod own;
mod sampler;

pub(crate) use own::{memory, own_facts, resident_bytes, tls_ports};
pub use sampler::sample;
