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
use super::policy::{self, Pod, Report, RolloutStep, Set, Wait};
use super::reports;
use crate::kubernetes::api::{APPS_GROUP, Api, ApiError, CORE_GROUP};
use crate::kubernetes::stateful_set::{self, Knowledge};

/// The pause between two rounds during a rollout.
const INTERVAL: Duration = Duration::from_secs(1);
/// A wait that lasts for this time is logged again, as a warning.
const WAIT_LONG: Duration = Duration::from_secs(120);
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
struct Memory {
    /// By the pod's uid.
    pods: HashMap<String, Times>,
    /// The StatefulSet revision whose rollout was last seen complete, with all pods updated and
    /// ready.
    completed: Option<String>,
    has_leader: Option<Since<bool>>,
}

/// The states of a pod whose duration the policy needs.
#[derive(Clone, Copy)]
struct Times {
    is_terminating: Since<bool>,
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
        let known = watch::Sender::<Knowledge>::default();
        // The controller never forces a new watch.
        let never = Notify::new();
        let following = stateful_set::follow(&self.api, &self.stateful_set, &never, &known);
        tokio::join!(following, self.reconcile(known.subscribe()));
    }

    async fn reconcile(&self, mut known: watch::Receiver<Knowledge>) {
        let mut memory = Memory::default();
        let mut warn_at = None;
        loop {
            let result = self.run_round(&mut memory).await;
            let progress = result.unwrap_or_else(|error| Progress {
                is_complete: self.publish.borrow().is_complete,
                is_idle: false,
                text: error.to_string(),
            });
            let before = self.publish.send_replace(progress.clone());
            if before.text != progress.text {
                info!("{}", progress.text);
                warn_at = Some(Instant::now() + WAIT_LONG);
            } else if !progress.is_idle && warn_at.take_if(|at| *at <= Instant::now()).is_some() {
                warn!("{}", progress.text);
            }
            sleep(INTERVAL).await;
            if progress.is_idle {
                // A state may change unseen while the loop sleeps, so its duration is forgotten.
                memory.pods = HashMap::new();
                memory.has_leader = None;
                // This wakes when the StatefulSet changes, and whenever its watch is renewed.
                drop(known.changed().await);
            }
        }
    }

    /// Runs one round, which may delete a pod.
    async fn run_round(&self, memory: &mut Memory) -> Result<Progress, ApiError> {
        let waits = |text: String| Ok(Progress { is_complete: false, is_idle: false, text });
        let resource = format!("statefulsets/{}", self.stateful_set);
        let set: StatefulSet = self.api.get(APPS_GROUP, &resource).await?;
        let Some(revision) = set.revision() else {
            return waits("the rollout waits for the StatefulSet controller".to_owned());
        };
        let (pods, deletions) = self.read_pods(&set, revision, memory).await?;
        let step = policy::next(&pods);
        if step == RolloutStep::Complete {
            memory.completed = Some(revision.to_owned());
        }
        let is_complete = memory.completed.as_deref() == Some(revision)
            && pods.pods.iter().all(|pod| pod.is_updated);
        if self.template.is_some() && self.template.as_ref() != set.template() {
            // An upgrade changes the StatefulSet and this controller's Deployment in either order,
            // and only one of them has changed so far.
            let text =
                "the rollout waits until the StatefulSet and the controller have the same template";
            return waits(text.to_owned());
        }

        match step {
            RolloutStep::Wait(wait) if !is_complete => waits(describe_wait(&wait)),
            RolloutStep::Wait(_) | RolloutStep::Complete => {
                Ok(Progress { is_complete, is_idle: true, text: COMPLETE.to_owned() })
            }
            RolloutStep::Replace { pod, why } => {
                let options = deletions.get(&pod).map(Value::to_string).unwrap_or_default();
                self.api.send(Method::DELETE, CORE_GROUP, &format!("pods/{pod}"), options).await?;
                waits(format!("the outdated pod {pod} is deleted, because {why}"))
            }
        }
    }

    /// Reads the pods and their sidecars' reports, and updates `memory`. Returns the input of the
    /// policy, and a map from each pod's name to the options for deleting that pod.
    async fn read_pods(
        &self,
        set: &StatefulSet,
        revision: &str,
        memory: &mut Memory,
    ) -> Result<(Set, HashMap<String, Value>), ApiError> {
        // Pods beyond the number of replicas are read too, because they vote until they have left
        // the cluster.
        let names = (0..PODS_MAX).map(|at| format!("{}-{at}", self.stateful_set));
        let found = try_join_all(names.clone().map(|name| self.get_pod(name))).await?;
        let found: Vec<_> = found.into_iter().flatten().filter(|pod| set.owns(pod)).collect();
        let ask = async |pod: &objects::Pod| {
            reports::fetch(&pod.metadata.name, pod.sidecar_address()?).await
        };
        let reports = join_all(found.iter().map(ask)).await;
        let is_any_leading = reports.iter().flatten().any(|it| it.leader_term.is_some());
        let has_leader = Since::update(memory.has_leader, is_any_leading);
        memory.has_leader = Some(has_leader);
        memory.pods.retain(|uid, _| found.iter().any(|pod| pod.metadata.uid == *uid));

        let wanted: Vec<_> = names.take(set.spec.replicas as usize).collect();
        let observe = |(pod, report): (&objects::Pod, _)| {
            memory.observe(pod, wanted.contains(&pod.metadata.name), revision, report)
        };
        let pods = found.iter().zip(reports).map(observe).collect();
        let deletions: HashMap<_, _> =
            found.iter().map(|it| (it.metadata.name.clone(), delete_options(it))).collect();
        let set = Set {
            pods,
            missing: wanted.into_iter().filter(|name| !deletions.contains_key(name)).collect(),
            min_ready: Duration::from_secs(set.spec.min_ready_seconds),
            is_rolling: !set.is_on_delete(),
            leaderless_for: if has_leader.value { Duration::ZERO } else { has_leader.elapsed() },
        };
        Ok((set, deletions))
    }

    async fn get_pod(&self, name: String) -> Result<Option<objects::Pod>, ApiError> {
        match self.api.get(CORE_GROUP, &format!("pods/{name}")).await {
            Err(ApiError::NotFound) => Ok(None),
            found => found.map(Some),
        }
    }
}

impl Memory {
    /// Records the pod's state, and returns the policy's view of the pod. `is_within_replicas` is
    /// false for a pod that a scale-down removes.
    fn observe(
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
        let times = Times {
            is_terminating: Since::update(before.map(|it| it.is_terminating), is_terminating),
            restarts: Since::update(before.map(|it| it.restarts), pod.restarts()),
            is_ready: Since::update(before.map(|it| it.is_ready), is_ready),
        };
        self.pods.insert(pod.metadata.uid.clone(), times);
        Pod {
            name: pod.metadata.name.clone(),
            is_updated: pod.has_revision(revision),
            has_claim: pod.has_claim(),
            has_started: pod.has_started() || report.is_some(),
            terminating_for: is_terminating.then(|| times.is_terminating.elapsed()),
            running_for: pod.restarts().is_some().then(|| times.restarts.elapsed()),
            is_ready,
            readiness_unchanged_for: times.is_ready.elapsed(),
            report,
        }
    }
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
        Wait::Created(pod) => {
            format!("the pod {pod} is created; if this lasts, read the events of the StatefulSet")
        }
        Wait::Terminated(pod) => format!(
            "the pod {pod} has terminated; if its node is lost, see docs/operations/recovery.md"
        ),
        Wait::Spared(pod) => format!(
            "the quorum can spare the pod {pod}, which is deleted and keeps voting for a limited \
             time; bring back the members that are down"
        ),
        Wait::Deleted(pod) => format!("the StatefulSet controller has deleted the pod {pod}"),
        Wait::Available(pod) => format!(
            "the pod {pod}, which has the new template, is available; if this lasts, read its \
             events and its log, and roll back at once: any other pod that is recreated gets the \
             same template"
        ),
        Wait::Recovers(pod) => format!("the pod {pod} has had time to find a leader"),
        Wait::Leader(pod) => format!("the leader reports whether it needs the pod {pod}"),
        Wait::Quorum(pod) => {
            format!("the quorum can spare the pod {pod}; bring back the members that are down")
        }
        Wait::Observed(pod) => format!("it has observed the ready pod {pod} for a few seconds"),
        Wait::OnlyCopy(pod) => format!(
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
