//! The loop of a rollout, which reads the pods, asks the policy, and deletes one pod, and the HTTP
//! endpoints that report its progress.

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

/// The pause between two readings during a rollout.
const INTERVAL: Duration = Duration::from_secs(1);
/// A wait that lasts for this time is logged again, as a warning.
const WAIT_LONG: Duration = Duration::from_secs(120);
const COMPLETE: &str = "the rollout is complete: every pod has the current template";
/// No pod with a higher ordinal votes, and the chart's Role names none.
const PODS_MAX: u32 = 7;

#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// Stays set when a pod fails after the rollout.
    pub is_complete: bool,
    /// The last reading has found nothing to do or to wait for, until the StatefulSet changes.
    is_idle: bool,
    pub text: String,
}

pub(crate) struct Controller {
    pub api: Api,
    pub stateful_set: String,
    /// The template that this process was installed with. It acts only for that template.
    pub template: Option<String>,
    pub publish: watch::Sender<Progress>,
}

/// What the loop remembers between two readings.
#[derive(Default)]
struct Memory {
    /// By the pod's uid.
    pods: HashMap<String, Times>,
    /// The revision that every pod has had while all were ready.
    completed: Option<String>,
    has_leader: Option<Since<bool>>,
}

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
    fn after(before: Option<Self>, value: T) -> Self {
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
        let never = Notify::new();
        let following = stateful_set::follow(&self.api, &self.stateful_set, &never, &known);
        tokio::join!(following, self.reconcile(known.subscribe()));
    }

    async fn reconcile(&self, mut known: watch::Receiver<Knowledge>) {
        let mut memory = Memory::default();
        let mut warn_at = None;
        loop {
            let stepped = self.step(&mut memory).await;
            let progress = stepped.unwrap_or_else(|error| Progress {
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
                // Times are valid only while the loop reads without a pause.
                memory.pods = HashMap::new();
                memory.has_leader = None;
                // Each change of the StatefulSet is an event, and so is each new watch.
                drop(known.changed().await);
            }
        }
    }

    async fn step(&self, memory: &mut Memory) -> Result<Progress, ApiError> {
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
            // Another controller is about to replace this one, or this one has started early.
            let text =
                "the rollout waits until the StatefulSet and the controller have the same template";
            return waits(text.to_owned());
        }

        match step {
            RolloutStep::Wait(wait) if !is_complete => waits(described(&wait)),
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

    /// Also returns the options with which each pod is deleted, by its name.
    async fn read_pods(
        &self,
        set: &StatefulSet,
        revision: &str,
        memory: &mut Memory,
    ) -> Result<(Set, HashMap<String, Value>), ApiError> {
        // The pods that are scaled away are read too, because they vote until they have left.
        let names = (0..PODS_MAX).map(|at| format!("{}-{at}", self.stateful_set));
        let found = try_join_all(names.clone().map(|name| self.get_pod(name))).await?;
        let found: Vec<_> = found.into_iter().flatten().filter(|pod| set.owns(pod)).collect();
        let ask =
            async |pod: &objects::Pod| reports::fetch(&pod.metadata.name, pod.sidecar()?).await;
        let reports = join_all(found.iter().map(ask)).await;
        let is_any_leading = reports.iter().flatten().any(|it| it.leads.is_some());
        let has_leader = Since::after(memory.has_leader, is_any_leading);
        memory.has_leader = Some(has_leader);
        memory.pods.retain(|uid, _| found.iter().any(|pod| pod.metadata.uid == *uid));

        let wanted: Vec<_> = names.take(set.spec.replicas as usize).collect();
        let observe = |(pod, report): (&objects::Pod, _)| {
            memory.observe(pod, wanted.contains(&pod.metadata.name), revision, report)
        };
        let pods = found.iter().zip(reports).map(observe).collect();
        let deletions: HashMap<_, _> =
            found.iter().map(|it| (it.metadata.name.clone(), deletion(it))).collect();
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
    fn observe(
        &mut self,
        pod: &objects::Pod,
        is_wanted: bool,
        revision: &str,
        report: Option<Report>,
    ) -> Pod {
        let before = self.pods.get(&pod.metadata.uid).copied();
        // Kubelet needs several failed probes to notice what the sidecar knows at once.
        let is_ready = pod.is_ready() && report.as_ref().is_none_or(|it| it.is_ready);
        let is_terminating = pod.metadata.deletion_timestamp.is_some() || !is_wanted;
        let times = Times {
            is_terminating: Since::after(before.map(|it| it.is_terminating), is_terminating),
            restarts: Since::after(before.map(|it| it.restarts), pod.restarts()),
            is_ready: Since::after(before.map(|it| it.is_ready), is_ready),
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
            unchanged_for: times.is_ready.elapsed(),
            report,
        }
    }
}

/// The options for deleting a pod. They name its uid, because it may have been replaced since it
/// was read. A pod that is not ready may hang, and does not get the time to wait for the quorum.
fn deletion(pod: &objects::Pod) -> Value {
    let seconds = if pod.is_ready() { None } else { pod.stop_seconds() };
    json!({"preconditions": {"uid": pod.metadata.uid}, "gracePeriodSeconds": seconds})
}

fn described(wait: &Wait) -> String {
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
/// Deployment wait for the rollout. `/` says what it waits for.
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
