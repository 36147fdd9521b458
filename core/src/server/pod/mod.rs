//! What a member does because it is a pod of a StatefulSet: it finds its cluster without a list,
//! leaves it when it is scaled away, joins again when its data is of no use, and uses a restore
//! token only once.
//!
//! The sidecar reads the StatefulSet (`sidecar/src/kubernetes/scaling/`), and reports to
//! `api/admin/pod.rs`. `docs/design/pods.md#scaling` has the reasons.

pub(super) mod discovery;
pub(super) mod leave;
pub(super) mod recover;
pub(super) mod rejoin;
pub(super) mod token;
