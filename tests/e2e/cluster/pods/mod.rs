//! Cores and sidecars as pods of a StatefulSet. The test plays controller, kubelet and name server;
//! `tests/kubernetes/pod/` has the same scenarios on a real Kubernetes node.

mod addresses;
mod copies;
mod fake_api;
mod healing;
mod record;
mod restoring;
mod rollouts;
mod scaling;
mod shedding;
mod standby;
mod stateful_set;
