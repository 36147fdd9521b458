//! What is wrong in the cluster, where, and what to do about it. Everything here is pure.
//!
//! ```text
//!  Facts (the sidecar's own, and those that core has of every member) ─► diagnose ─► Diagnosis
//! ```
//!
//! The page, `status`, `/health` and the metrics all show the same [`Diagnosis`]. No probe depends
//! on it. Each other file has the rules for one subject, and `docs/operations/findings.md` has a
//! runbook for each [`Kind`].

mod backups;
pub mod capacity;
pub mod certificates;
mod clocks;
mod diagnose;
mod facts;
mod finding;
mod links;
mod pairs;
mod probes;
mod set_aside;
mod settings;
mod sidecars;
mod speed;
pub mod standby;

pub use diagnose::{Diagnosis, diagnose};
pub use facts::Facts;
pub use finding::{Finding, Kind, Severity};

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod tests;
