//! The rollout controller's loop and its HTTP endpoints.
//!
//! A rollout replaces the *outdated* pods of a StatefulSet, which are those with an earlier pod
//! template. Each round of the loop reads the StatefulSet, its pods and their sidecars' reports,
//! asks `policy.rs` for the next step, and deletes at most one pod. The endpoints report the
//! progress.

use std::collections::HashMap;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::routing::get;
use futures_util::future::{join_all, try_join_all};
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::objects::{self, StatefulSet};
use super::policy::{self, Pod, Report, RolloutStep, StatefulSetState, Wait};
use super::reports;
use crate::kubernetes::api::{APPS_GROUP, Api, ApiError, CORE_GROUP};
use crate::kubernetes::stateful_set::{self, ObservedStatefulSet};

/// The pause between two rounds during a rollout.
const INTERVAL: Duration = Duration::from_secs(1);
/// If the rollout waits for the same thing for this long, the wait is logged again, as a warning.
const WARN_AFTER: Duration = Duration::from_secs(120);
const COMPLETE: &str = "the rollout is complete: every pod has the current template";
/// The controller reads only the pods with ordinals below this number. Other pods never vote, and
/// the chart's Role grants no access to them.
const PODS_MAX: u32 = 7;

#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// Whether the rollout is complete. It stays set if a pod fails afterwards.
    pub is_complete: bool,
    /// The last round found nothing to do or to wait for, so the loop sleeps until the StatefulSet
    /// changes.
    is_idle: bool,
    pub text: String,
}

impl Progress {
    /// The progress of a rollout that is not complete.
    fn under_way(text: String) -> Self {
        Self { is_complete: false, is_idle: false, text }
    }
}

pub(crate) struct Controller {
    pub api: Api,
    pub stateful_set: String,
    /// The hash of the pod template that this controller was installed with. If it is set, the
    /// controller deletes pods only while the StatefulSet has the same hash.
    pub template: Option<String>,
    pub publish: watch::Sender<Progress>,
}

/// What the loop remembers from one round to the next.
#[derive(Default)]
struct History {
    /// By the pod's uid.
    pods: HashMap<String, PodHistory>,
    /// The StatefulSet revision whose rollout was last seen complete, with all pods updated and
    /// ready.
    completed_revision: Option<String>,
    has_leader: Option<Since<bool>>,
}

/// Since when a pod has been in its current states. The policy needs these durations.
#[derive(Clone, Copy)]
struct PodHistory {
    is_terminating: Since<bool>,
    /// The number of restarts, or `None` unless all containers are running. While it is `Some` and
    /// unchanged, the pod has run without interruption.
    restarts: Since<Option<u64>>,
    is_ready: Since<bool>,
}

/// A value, and when it was first seen.
#[derive(Clone, Copy)]
struct Since<T> {
    value: T,
    first_seen: Instant,
}

impl<T: PartialEq> Since<T> {
    /// Keeps the time of `before` if the value is unchanged, and otherwise starts counting now.
    fn update(before: Option<Self>, value: T) -> Self {
        match before {
            Some(unchanged) if unchanged.value == value => unchanged,
            _ => Self { value, first_seen: Instant::now() },
        }
    }

    fn elapsed(&self) -> Duration {
        self.first_seen.elapsed()
    }
}

impl Controller {
    /// Runs until dropped.
    pub(crate) async fn run(self) {
        let stateful_set_updates = watch::Sender::<ObservedStatefulSet>::default();
        // The controller never forces a new watch.
        let never_notified = Notify::new();
        let following = stateful_set::follow(
            &self.api,
            &self.stateful_set,
            &never_notified,
            &stateful_set_updates,
        );
        tokio::join!(following, self.reconcile(stateful_set_updates.subscribe()));
    }

    async fn reconcile(&self, mut stateful_set_updates: watch::Receiver<ObservedStatefulSet>) {
        let mut history = History::default();
        let mut warn_at = None;
        loop {
            let result = self.run_round(&mut history).await;
            let progress = result.unwrap_or_else(|error| Progress {
                is_complete: self.publish.borrow().is_complete,
                is_idle: false,
                text: error.to_string(),
            });
            let before = self.publish.send_replace(progress.clone());
            if before.text != progress.text {
                info!("{}", progress.text);
                warn_at = Some(Instant::now() + WARN_AFTER);
            } else if !progress.is_idle && warn_at.is_some_and(|at| at <= Instant::now()) {
                warn!("{}", progress.text);
                warn_at = None;
            }
            sleep(INTERVAL).await;
            if progress.is_idle {
                // A state may change unseen while the loop sleeps, so its duration is forgotten.
                history.pods = HashMap::new();
                history.has_leader = None;
                // This wakes when the StatefulSet changes, and whenever its watch is renewed.
                drop(stateful_set_updates.changed().await);
            }
        }
    }

    /// Runs one round, which may delete a pod.
    async fn run_round(&self, history: &mut History) -> Result<Progress, ApiError> {
        let resource = format!("statefulsets/{}", self.stateful_set);
        let set: StatefulSet = self.api.get(APPS_GROUP, &resource).await?;
        let Some(revision) = set.revision() else {
            let text = "the rollout waits for the StatefulSet controller";
            return Ok(Progress::under_way(text.to_owned()));
        };
        let pods = self.get_pods(&set).await?;
        let reports = join_all(pods.iter().map(fetch_report)).await;
        let policy_input = self.record_round(history, &set, revision, &pods, reports);
        let step = policy::next(&policy_input);
        if step == RolloutStep::Complete {
            history.completed_revision = Some(revision.to_owned());
        }
        let is_complete = history.completed_revision.as_deref() == Some(revision)
            && policy_input.pods.iter().all(|pod| pod.is_updated);
        let has_other_template =
            self.template.is_some() && self.template.as_ref() != set.template_hash();
        if has_other_template {
            // An upgrade changes the StatefulSet and this controller's Deployment in either order,
            // and only one of them has changed so far. The step is not taken until both have.
            let text =
                "the rollout waits until the StatefulSet and the controller have the same template";
            return Ok(Progress::under_way(text.to_owned()));
        }

        match step {
            RolloutStep::Wait(wait) if !is_complete => {
                Ok(Progress::under_way(describe_wait(&wait)))
            }
            // A pod that fails after the rollout has completed does not reopen the rollout.
            RolloutStep::Wait(_) | RolloutStep::Complete => {
                Ok(Progress { is_complete, is_idle: true, text: COMPLETE.to_owned() })
            }
            RolloutStep::Replace { pod, why } => {
                self.delete_pod(&pod, &pods).await?;
                Ok(Progress::under_way(format!("the outdated pod {pod} is deleted, because {why}")))
            }
        }
    }

    /// Deletes the pod `name`, which the policy has chosen from `pods`.
    async fn delete_pod(&self, name: &str, pods: &[objects::Pod]) -> Result<(), ApiError> {
        let pod = pods.iter().find(|it| it.metadata.name == name);
        let options = pod.map(|it| delete_options(it).to_string()).unwrap_or_default();
        self.api.send(Method::DELETE, CORE_GROUP, &format!("pods/{name}"), options).await?;
        Ok(())
    }

    /// The names of the StatefulSet's first `count` pods.
    fn pod_names(&self, count: u32) -> impl Iterator<Item = String> {
        (0..count).map(|ordinal| format!("{}-{ordinal}", self.stateful_set))
    }

    /// Reads the existing pods of `set`. This includes pods beyond the number of replicas, because
    /// they vote until they have left the cluster.
    async fn get_pods(&self, set: &StatefulSet) -> Result<Vec<objects::Pod>, ApiError> {
        let pods = try_join_all(self.pod_names(PODS_MAX).map(|name| self.get_pod(name))).await?;
        Ok(pods.into_iter().flatten().filter(|pod| set.owns(pod)).collect())
    }

    async fn get_pod(&self, name: String) -> Result<Option<objects::Pod>, ApiError> {
        match self.api.get(CORE_GROUP, &format!("pods/{name}")).await {
            Err(ApiError::NotFound) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Records in `history` what this round has read, and returns the input of the policy.
    /// `reports` contains one entry for each of the `pods`.
    fn record_round(
        &self,
        history: &mut History,
        set: &StatefulSet,
        revision: &str,
        pods: &[objects::Pod],
        reports: Vec<Option<Report>>,
    ) -> StatefulSetState {
        let is_any_leading = reports.iter().flatten().any(|it| it.leader_term.is_some());
        let has_leader = Since::update(history.has_leader, is_any_leading);
        history.has_leader = Some(has_leader);
        history.pods.retain(|uid, _| pods.iter().any(|pod| pod.metadata.uid == *uid));

        let wanted_names: Vec<_> = self.pod_names(set.spec.replicas.min(PODS_MAX)).collect();
        let mut pod_states = Vec::new();
        for (pod, report) in pods.iter().zip(reports) {
            let is_within_replicas = wanted_names.contains(&pod.metadata.name);
            pod_states.push(history.record_pod(pod, is_within_replicas, revision, report));
        }
        let is_missing = |name: &String| pods.iter().all(|pod| pod.metadata.name != *name);
        StatefulSetState {
            pods: pod_states,
            missing: wanted_names.into_iter().filter(is_missing).collect(),
            min_ready: Duration::from_secs(set.spec.min_ready_seconds),
            is_rolling: !set.is_on_delete(),
            leaderless_for: if has_leader.value { Duration::ZERO } else { has_leader.elapsed() },
        }
    }
}

impl History {
    /// Records the pod's state, and returns the policy's view of the pod. `is_within_replicas` is
    /// false for a pod that a scale-down removes.
    fn record_pod(
        &mut self,
        pod: &objects::Pod,
        is_within_replicas: bool,
        revision: &str,
        report: Option<Report>,
    ) -> Pod {
        let before = self.pods.get(&pod.metadata.uid).copied();
        // Kubelet needs several failed probes to notice what the sidecar knows at once.
        let is_ready = pod.is_ready() && report.as_ref().is_none_or(|it| it.is_ready);
        let is_terminating = pod.metadata.deletion_timestamp.is_some() || !is_within_replicas;
        let pod_history = PodHistory {
            is_terminating: Since::update(before.map(|it| it.is_terminating), is_terminating),
            restarts: Since::update(before.map(|it| it.restarts), pod.restarts_if_running()),
            is_ready: Since::update(before.map(|it| it.is_ready), is_ready),
        };
        self.pods.insert(pod.metadata.uid.clone(), pod_history);
        let is_running = pod.restarts_if_running().is_some();
        Pod {
            name: pod.metadata.name.clone(),
            is_updated: pod.has_revision(revision),
            has_claim: pod.has_claim(),
            has_started: pod.has_started() || report.is_some(),
            terminating_for: is_terminating.then(|| pod_history.is_terminating.elapsed()),
            running_for: is_running.then(|| pod_history.restarts.elapsed()),
            is_ready,
            readiness_unchanged_for: pod_history.is_ready.elapsed(),
            report,
        }
    }
}

async fn fetch_report(pod: &objects::Pod) -> Option<Report> {
    let address = pod.sidecar_address()?;
    reports::fetch(&pod.metadata.name, address).await
}

/// The options for deleting a pod. The uid is a precondition, because the pod may have been
/// replaced since it was read.
///
/// A pod that is not ready may hang, so it gets a shorter grace period, which omits the time in
/// which its preStop hook could wait for the quorum.
fn delete_options(pod: &objects::Pod) -> Value {
    let seconds = if pod.is_ready() { None } else { pod.probe_grace_seconds() };
    json!({"preconditions": {"uid": pod.metadata.uid}, "gracePeriodSeconds": seconds})
}

fn describe_wait(wait: &Wait) -> String {
    let until = match wait {
        Wait::Creation(pod) => {
            format!("the pod {pod} is created; if this lasts, read the events of the StatefulSet")
        }
        Wait::Termination(pod) => format!(
            "the pod {pod} has terminated; if its node is lost, see docs/operations/recovery.md"
        ),
        Wait::EndOfPreStopHook(pod) => format!(
            "the quorum can spare the pod {pod}, which is deleted and keeps voting for a limited \
             time; bring back the members that are down"
        ),
        Wait::Deletion(pod) => format!("the StatefulSet controller has deleted the pod {pod}"),
        Wait::Availability(pod) => format!(
            "the pod {pod}, which has the new template, is available; if this lasts, read its \
             events and its log, and roll back at once: any other pod that is recreated gets the \
             same template"
        ),
        Wait::Recovery(pod) => format!("the pod {pod} has had time to find a leader"),
        Wait::LeaderReport(pod) => format!("the leader reports whether it needs the pod {pod}"),
        Wait::QuorumWithout(pod) => {
            format!("the quorum can spare the pod {pod}; bring back the members that are down")
        }
        Wait::EndOfObservation(pod) => {
            format!("it has observed the ready pod {pod} for a few seconds")
        }
        Wait::CopyOfData(pod) => format!(
            "a quorum has a copy of the data of {pod}, which has no persistent volume; to give up \
             that data, run: kubectl delete pod {pod}"
        ),
    };
    format!("the rollout waits until {until}")
}

/// `/readyz` passes when the rollout is complete, so tools that wait for the controller's
/// Deployment also wait for the rollout. `/` describes what the rollout is waiting for.
pub(crate) fn router(progress: watch::Receiver<Progress>) -> Router {
    Router::new()
        .route("/", get(async |state| description(state)))
        .route("/readyz", get(async |state| readiness(state)))
        .route("/livez", get("ok\n"))
        .with_state(progress)
}

fn description(State(progress): State<watch::Receiver<Progress>>) -> String {
    format!("{}\n", progress.borrow().text)
}

fn readiness(State(progress): State<watch::Receiver<Progress>>) -> (StatusCode, String) {
    let Progress { is_complete, text, .. } = &*progress.borrow();
    let status = if *is_complete { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, format!("{text}\n"))
}
