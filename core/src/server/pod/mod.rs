//! The behaviour of a member that runs as a pod of a StatefulSet. It finds its cluster without a
//! configured member list, leaves the cluster when it is scaled away, joins again if its data is
//! unusable, recovers from a lost majority on request, and uses a restore token only once.
//!
//! The sidecar reads the StatefulSet (`sidecar/src/kubernetes/scaling/`), and reports to
//! `api/admin/pod.rs`. `docs/design/pods.md#scaling` explains the design.

pub(super) mod discovery;
pub(super) mod leave;
pub(super) mod recover;
pub(super) mod rejoin;
pub(super) mod set_aside;
pub(super) mod token;
