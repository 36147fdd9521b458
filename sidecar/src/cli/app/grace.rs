//! Computes the grace period: how long the sidecar keeps running for core after SIGTERM.

use std::time::Duration;

use metastore_settings::{Settings, ValueSource};

use crate::kubernetes::stateful_set::own_revision;
use crate::tunable::is_in_pod;

/// The time allowed for core's preStop hook, which waits until the quorum can spare the member. It
/// is practically unlimited, because the sidecar does not know the hook's limit, and kubelet ends
/// the pod after its grace period anyway.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// How long the sidecar waits for core after SIGTERM; `None`: it exits at once.
///
/// In a pod, both programs receive the signal, but core only after its preStop hook, and the
/// sidecar must answer core's probes until then. On a host, the sidecar is often restarted alone,
/// so it waits only if `METASTORE_SIDECAR_SHUTDOWN_GRACE` is set.
pub(super) fn shutdown_grace(settings: &Settings) -> Option<Duration> {
    let is_set = settings.effective.iter().any(|setting| {
        setting.variable.name == "METASTORE_SIDECAR_SHUTDOWN_GRACE"
            && setting.source != ValueSource::Default
    });
    let grace = settings.sidecar.shutdown_grace.saturating_add(time_to_leave(settings));
    // A container in Kubernetes need not have the settings for a pod.
    let is_in_kubernetes = settings.pod.is_some() || is_in_pod();
    (is_set || is_in_kubernetes).then_some(grace)
}

/// The additional time for which core needs a sidecar that manages the members: to wait for the
/// quorum, and to leave its cluster.
fn time_to_leave(settings: &Settings) -> Duration {
    // Core waits for the quorum only if its pod is outdated, and the sidecar can tell that only
    // from the pod's revision.
    let may_wait_for_quorum = own_revision().is_some();
    let quorum_wait = if may_wait_for_quorum { QUORUM_WAIT_MAX } else { Duration::ZERO };
    match &settings.pod {
        Some(pod) if pod.manage_members => pod.leave_timeout.saturating_add(quorum_wait),
        _ => Duration::ZERO,
    }
}
