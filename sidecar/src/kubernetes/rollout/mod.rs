//! The rollout controller: replaces the outdated pods of a StatefulSet in an order that keeps the
//! quorum, and lets a corrected template reach pods that cannot start.
//!
//! ```text
//!  API server ──► objects ─┬─► policy ──► controller ──► API server (delete a pod)
//!  sidecars ────► reports ─┘                  └────────► HTTP (/readyz)
//! ```
//!
//! The controller keeps no persistent state, and can be restarted at any time.
//! `docs/design/pods.md#rollouts` explains the design.

mod controller;
mod objects;
mod policy;
mod reports;

pub(crate) use controller::router;
pub(crate) use controller::{Controller, Progress};
