//! Whether the sidecar waits for core before it exits.

use std::time::Duration;

use metastore_settings::{Settings, ValueSource};

use crate::kubernetes::stateful_set::own_revision;
use crate::tunable::is_in_pod;

/// Only core's preStop hook knows its limit. Kubelet ends the pod after its grace period.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// How long the sidecar waits for core after SIGTERM; `None`: it exits at once.
///
/// In a pod both get the signal, core after its hook, and core's probes need the sidecar until
/// then. On a host the sidecar is often restarted alone, so it waits only if the variable is set.
pub fn shutdown_grace(settings: &Settings) -> Option<Duration> {
    let is_set = settings.effective.iter().any(|it| {
        it.variable.name == "METASTORE_SIDECAR_SHUTDOWN_GRACE" && it.source != ValueSource::Default
    });
    // Core needs the sidecar while it waits for the quorum, and to leave its cluster.
    let pod = settings.pod.as_ref().filter(|pod| pod.manage_members);
    let waiting = if own_revision().is_some() { QUORUM_WAIT_MAX } else { Duration::ZERO };
    let leaving = pod.map(|pod| pod.leave_timeout.saturating_add(waiting));
    let grace = settings.sidecar.shutdown_grace.saturating_add(leaving.unwrap_or_default());
    (is_set || settings.pod.is_some() || is_in_pod()).then_some(grace)
}
