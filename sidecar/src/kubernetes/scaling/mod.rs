//! Keeps the members of the cluster equal to the pods of the StatefulSet.
//!
//! ```text
//!  API server ──► kubernetes::stateful_set ──► reconciler ──► core (Scale, RemoveMember)
//!                                                  └── policy
//! ```
//!
//! New pods add themselves, once their sidecar has told core that they are wanted. Removals are
//! decided here. `docs/design/pods.md#scaling` has the reasons.

mod policy;
mod reconciler;

pub use reconciler::Reconciler;
pub use reconciler::ScalingMetrics;
