//! Changes the cluster's membership when the StatefulSet is scaled.
//!
//! ```text
//!  API server ──► kubernetes::stateful_set ──► reconciler ──► core (Scale, RemoveMember)
//!                                                  └── policy
//! ```
//!
//! The sidecar tells core the number of replicas. The core of a new pod then joins the cluster by
//! itself, whereas this module decides which members are removed.
//! `docs/design/pods.md#scaling` explains the design.

mod policy;
mod reconciler;

pub use reconciler::Reconciler;
pub use reconciler::ScalingMetrics;
