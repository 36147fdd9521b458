//! The fields of a StatefulSet and of its pods that a rollout reads.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::kubernetes::stateful_set::SetStatus;

/// The annotation in which the Helm chart stores a hash of the pod template.
const TEMPLATE_ANNOTATION: &str = "metastore/template";
/// The label in which Kubernetes records the StatefulSet revision that a pod was created from.
const REVISION_LABEL: &str = "controller-revision-hash";

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub name: String,
    pub uid: String,
    pub deletion_timestamp: Option<String>,
    generation: u64,
    labels: HashMap<String, String>,
    annotations: HashMap<String, String>,
    owner_references: Vec<Owner>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Owner {
    uid: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct StatefulSet {
    pub metadata: Metadata,
    pub spec: SetSpec,
    status: SetStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SetSpec {
    pub replicas: u32,
    pub min_ready_seconds: u64,
    update_strategy: UpdateStrategy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct UpdateStrategy {
    r#type: String,
}

impl StatefulSet {
    /// The revision of the pod template; `None` until Kubernetes has seen the template.
    pub(super) fn revision(&self) -> Option<&str> {
        self.status.revision(self.metadata.generation)
    }

    pub(super) fn template_hash(&self) -> Option<&String> {
        self.metadata.annotations.get(TEMPLATE_ANNOTATION)
    }

    /// Whether the update strategy is `OnDelete`, with which Kubernetes does not delete outdated
    /// pods itself.
    pub(super) fn is_on_delete(&self) -> bool {
        self.spec.update_strategy.r#type == "OnDelete"
    }

    pub(super) fn owns(&self, pod: &Pod) -> bool {
        pod.metadata.owner_references.iter().any(|it| it.uid == self.metadata.uid)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    pub metadata: Metadata,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    volumes: Vec<Volume>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    ports: Vec<Port>,
    startup_probe: Probe,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Probe {
    termination_grace_period_seconds: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    name: String,
    container_port: u16,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Volume {
    name: String,
    persistent_volume_claim: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    #[serde(rename = "podIP")]
    pod_ip: String,
    conditions: Vec<PodCondition>,
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodCondition {
    r#type: String,
    status: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatus {
    name: String,
    restart_count: u64,
    state: ContainerState,
    last_state: ContainerState,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerState {
    running: Option<IgnoredAny>,
    terminated: Option<IgnoredAny>,
}

impl Pod {
    pub(super) fn has_revision(&self, revision: &str) -> bool {
        self.metadata.labels.get(REVISION_LABEL).is_some_and(|it| it == revision)
    }

    /// Whether the pod's data is on a persistent volume, and so survives the pod's deletion.
    pub(super) fn has_claim(&self) -> bool {
        self.spec.volumes.iter().any(|it| it.name == "data" && it.persistent_volume_claim.is_some())
    }

    pub(super) fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
    }

    /// Whether core's container runs, or has run at any time in this pod.
    pub(super) fn has_started(&self) -> bool {
        self.status.container_statuses.iter().filter(|it| it.name == "core").any(|core| {
            let states = [&core.state, &core.last_state];
            core.restart_count > 0
                || states.iter().any(|it| it.running.is_some() || it.terminated.is_some())
        })
    }

    /// The grace period that core gets after a failed probe. The chart sets it in the startup
    /// probe.
    pub(super) fn probe_grace_seconds(&self) -> Option<u64> {
        let core = self.spec.containers.iter().find(|it| it.name == "core")?;
        core.startup_probe.termination_grace_period_seconds
    }

    /// The total number of restarts of the pod's containers; `None` unless all of them are running.
    pub(super) fn restarts_if_running(&self) -> Option<u64> {
        let statuses = &self.status.container_statuses;
        let are_running =
            !statuses.is_empty() && statuses.iter().all(|it| it.state.running.is_some());
        are_running.then(|| statuses.iter().map(|it| it.restart_count).sum())
    }

    /// The address of the pod's sidecar. The port comes from the pod's own spec, because an
    /// outdated pod may use another port than the current template.
    pub(super) fn sidecar_address(&self) -> Option<SocketAddr> {
        let containers = self.spec.containers.iter().chain(&self.spec.init_containers);
        let port = containers.flat_map(|it| &it.ports).find(|it| it.name == "sidecar")?;
        let ip: IpAddr = self.status.pod_ip.parse().ok()?;
        Some(SocketAddr::new(ip, port.container_port))
    }
}
