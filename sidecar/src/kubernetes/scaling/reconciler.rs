//! The task that applies changes of the StatefulSet's size to the cluster, and its metrics. It runs
//! three loops: one watches the StatefulSet, one exchanges state with core, and one removes the
//! members whose pods a scale-down has removed ("scaled away").

use std::sync::Arc;
use std::time::Duration;

use metastore_messages::admin::{ScaleRequest, ScaleResponse};
use metastore_settings::PodSettings;
use prometheus::Gauge;
use prometheus::core::Collector;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::policy;
use crate::admin::client::{CoreError, SocketCore};
use crate::kubernetes::api::Api;
use crate::kubernetes::stateful_set::{self, ObservedStatefulSet, Reading};
use crate::metrics::families::gauge;

/// The longest pause between two calls to core. It is short, because a stopping core waits for the
/// next call to learn whether it may exit.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(250);
const PAUSE_AFTER_REMOVAL: Duration = Duration::from_millis(250);

pub struct Reconciler {
    pub core: SocketCore,
    pub pod: PodSettings,
    pub metrics: ScalingMetrics,
    /// Publishes warnings for the operator, one sentence each.
    pub publish: watch::Sender<Arc<[String]>>,
}

/// The state that the three loops share. They run concurrently, because each may wait for seconds.
#[derive(Default)]
struct Shared {
    /// What is known of the StatefulSet.
    known: watch::Sender<ObservedStatefulSet>,
    /// Requests a fresh read of the StatefulSet.
    refresh: Notify,
    /// Core's newest response; `None` while it does not answer.
    core_response: watch::Sender<Option<ScaleResponse>>,
}

impl Reconciler {
    /// Runs until dropped.
    pub async fn run(self) {
        let shared = Shared::default();
        let api = Api::find(self.pod.kubernetes_url.clone(), self.pod.service_account_dir.clone());
        let watching = async {
            let Some(api) = &api else { return self.assume_replicas(&shared).await };
            let name = &self.pod.stateful_set;
            stateful_set::follow(api, name, &shared.refresh, &shared.known).await;
        };
        tokio::join!(watching, self.exchange_with_core(&shared), self.remove_members(&shared));
    }

    /// Replaces the watch outside Kubernetes, by publishing the configured number of replicas.
    /// Nothing scales the pods there, so that number is always current.
    async fn assume_replicas(&self, shared: &Shared) {
        let replicas = self.pod.replicas;
        warn!(
            replicas,
            "KUBERNETES_SERVICE_HOST is not set, so the sidecar relies on METASTORE_REPLICAS"
        );
        loop {
            let reading = Reading { replicas, read_began_at: Instant::now() };
            shared.known.send_replace(ObservedStatefulSet {
                last: Some(reading),
                ..ObservedStatefulSet::default()
            });
            shared.refresh.notified().await;
        }
    }

    /// Repeatedly sends core what is known of the StatefulSet, and publishes core's response.
    async fn exchange_with_core(&self, shared: &Shared) {
        let mut changes = shared.known.subscribe();
        let mut stopping_since = None;
        let mut logged = ObservedStatefulSet::default();
        let pod_template_revision = stateful_set::own_revision();
        loop {
            let known = changes.borrow_and_update().clone();
            log_change(&logged, &known);
            logged = known.clone();

            let last_response = shared.core_response.borrow().clone();
            let members = last_response.map(|it| it.members).unwrap_or_default();
            let request = ScaleRequest {
                replicas: known.current().map(|reading| reading.replicas),
                unknown_because: why_replicas_are_unknown(&known),
                may_stop: policy::may_stop(&known, self.pod.ordinal, &members, stopping_since),
                is_outdated: policy::is_outdated(
                    &known,
                    pod_template_revision.as_ref(),
                    stopping_since,
                ),
            };
            let response = self.core.scale(request).await.ok();
            let is_stopping = response.as_ref().is_some_and(|it| it.is_stopping);
            if !is_stopping {
                stopping_since = None;
            } else if stopping_since.is_none() {
                stopping_since = Some(Instant::now());
                // Read the StatefulSet again, because the policy needs a state from after the stop
                // began.
                shared.refresh.notify_one();
            }

            self.publish_status(&known, response.as_ref());
            shared.core_response.send_replace(response);
            // A change of the StatefulSet ends the pause early.
            drop(timeout(EXCHANGE_INTERVAL, changes.changed()).await);
        }
    }

    fn publish_status(&self, known: &ObservedStatefulSet, response: Option<&ScaleResponse>) {
        self.metrics.set(known);
        let api_warning = known
            .error
            .as_ref()
            .map(|error| format!("{error}; until then, scaling changes no member"));
        let loss_warning = response.and_then(|it| policy::lost_by_scaling(known, it));
        self.publish.send_replace([loss_warning, api_warning].into_iter().flatten().collect());
    }

    /// After each response from core, removes the member that the policy selects, if any.
    async fn remove_members(&self, shared: &Shared) {
        let mut responses = shared.core_response.subscribe();
        let mut last_failed_id = None;
        while responses.changed().await.is_ok() {
            let Some(response) = responses.borrow_and_update().clone() else { continue };
            let Some(member) = policy::removal(&shared.known.borrow(), &response) else { continue };
            let pod = self.pod.name_of(member.ordinal);
            let id = format!("{:x}", member.id);
            match self.core.remove_member(member.id).await {
                Ok(()) => {
                    info!(
                        pod,
                        member = id,
                        "a pod that is scaled away is removed from the cluster"
                    );
                }
                Err(error) => {
                    let is_first_failure = last_failed_id != Some(member.id);
                    last_failed_id = Some(member.id);
                    if is_first_failure && error != CoreError::Absent {
                        info!(pod, %error, "a pod that is scaled away cannot be removed yet");
                    }
                }
            }
            // Skip the responses that arrive meanwhile, because they may predate the removal.
            sleep(PAUSE_AFTER_REMOVAL).await;
            responses.mark_unchanged();
        }
    }
}

/// Returns `ScaleRequest::unknown_because`. It is always sent, but has a meaning only if the
/// request contains no number of replicas.
fn why_replicas_are_unknown(known: &ObservedStatefulSet) -> String {
    match &known.error {
        Some(error) => error.to_string(),
        None => "the sidecar has not read the StatefulSet yet".to_owned(),
    }
}

fn log_change(before: &ObservedStatefulSet, now: &ObservedStatefulSet) {
    let replicas = |known: &ObservedStatefulSet| known.current().map(|reading| reading.replicas);
    match (&now.error, replicas(now)) {
        (Some(error), _) if before.error.is_none() => warn!("{error}"),
        (None, Some(count)) if replicas(before) != Some(count) => {
            info!(replicas = count, "the sidecar has read the StatefulSet");
        }
        _ => {}
    }
}

/// The metrics of scaling. They exist only if the sidecar watches a StatefulSet. Clones share their
/// values.
#[derive(Clone)]
pub struct ScalingMetrics {
    replicas: Gauge,
    is_up: Gauge,
}

impl Default for ScalingMetrics {
    fn default() -> Self {
        Self {
            replicas: gauge("replicas", "Pods that the StatefulSet wants; 0 if that is not known."),
            is_up: gauge("kubernetes_up", "Whether the sidecar can watch its StatefulSet."),
        }
    }
}

impl ScalingMetrics {
    /// The collectors, for the caller to register once.
    pub fn families(&self) -> [Box<dyn Collector>; 2] {
        [Box::new(self.replicas.clone()), Box::new(self.is_up.clone())]
    }

    fn set(&self, known: &ObservedStatefulSet) {
        self.replicas.set(known.current().map_or(0, |it| it.replicas).into());
        self.is_up.set(u8::from(known.current().is_some()).into());
    }
}
