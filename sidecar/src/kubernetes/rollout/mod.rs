//! The rollout controller: replaces the outdated pods of a StatefulSet in an order that keeps the
//! quorum, and lets a corrected template reach pods that cannot start.
//!
//! ```text
//!  API server ──► objects ─┬─► policy ──► controller ──► API server (delete a pod)
//!  sidecars ────► reports ─┘                  └────────► HTTP (/readyz)
//! ```
//!
//! It keeps no state that a restart would miss. `docs/design/pods.md#rollouts` has the reasons.

mod controller;
mod objects;
mod policy;
mod reports;

pub(crate) use controller::router;
pub(crate) use controller::{Controller, Progress};
