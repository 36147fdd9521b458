//! The parts of the sidecar's program that are specific to Kubernetes: checking the sidecar's own
//! pod, following the StatefulSet's number of replicas, recording the cluster id, and replacing
//! outdated pods.

pub(crate) mod api;
pub(crate) mod record;
pub(crate) mod stateful_set;

pub mod pod;
pub(crate) mod rollout;
pub mod scaling;
