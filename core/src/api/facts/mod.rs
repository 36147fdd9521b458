//! Collects the facts about this member from which sidecars derive their findings, that is, their
//! statements of what is wrong (`proto/metastore/admin/v1/facts.proto`).
//!
//! `sampler.rs` measures this member once a second and stores the results in
//! `api/telemetry/measured.rs`. `own.rs` composes this member's report. The other members fetch
//! that report with their pings, and keep it (`api/transport/peer_facts.rs`). The thresholds of the
//! findings are in the sidecar. A leader also ranks the voters by these facts
//! (`api/leader/candidates.rs`).

mod own;
mod sampler;

pub(crate) use own::{memory, own_facts, resident_bytes, tls_ports};
pub use sampler::sample;
