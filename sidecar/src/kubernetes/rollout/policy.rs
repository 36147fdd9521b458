//! Which pod is replaced next. Pure; `policy_tests.rs` is the specification.
//!
//! | an outdated pod | is replaced when |
//! |---|---|
//! | in which core has never started | at once |
//! | that is not ready | the new template has shown that it starts, and no quorum depends on the pod |
//! | that is ready | it has been observed for a few seconds, all updated pods are available, and the other voters are a quorum; an impaired follower first, and the leader last |
//!
//! With the strategy `RollingUpdate`, the StatefulSet controller replaces the ready pods, and each
//! waits in its preStop hook until the quorum can spare it.
//!
//! A pod without a claim loses its data, so it goes only if it has none or a quorum has a copy.

use std::time::Duration;

/// A template starts if the containers of a pod have run for this time without a restart.
const STABLE: Duration = Duration::from_secs(10);
/// The members need up to 5 s to notice a fault, and their reports are up to a second old.
const OBSERVED_MIN: Duration = Duration::from_secs(6);
/// Without a quorum, pods that are not ready for less than this may be in an election.
const UNREADY_LONG: Duration = Duration::from_secs(15);
/// After this time a pod that keeps exiting is replaced, even if the new template does not start.
const DOWN_LONG: Duration = Duration::from_secs(60);
/// After this time without the leader's report, kubelet's readiness decides. By then Kubernetes
/// has noticed a node that has died.
const LEADER_LONG: Duration = Duration::from_secs(60);
/// A pod that still votes this long after its deletion waits for the quorum.
const STOP_LONG: Duration = Duration::from_secs(15);
/// A pod that terminates for longer is on a lost node, and counts as a member that is down.
const TERMINATING_LONG: Duration = Duration::from_secs(120);

/// Durations are measured by the controller, because the clocks of the nodes may differ.
#[derive(Debug, Clone, Default)]
pub(super) struct Pod {
    pub name: String,
    pub is_updated: bool,
    pub has_claim: bool,
    /// Core has run in this pod at some time.
    pub has_started: bool,
    /// Also set for a pod that is scaled away.
    pub terminating_for: Option<Duration>,
    /// How long all containers have run without a restart.
    pub running_for: Option<Duration>,
    pub is_ready: bool,
    /// How long `is_ready` has had its value.
    pub unchanged_for: Duration,
    /// `None`: its sidecar does not answer, or has no current response from core.
    pub report: Option<Report>,
}

/// What a member says of its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub is_ready: bool,
    /// Core has no data, and waits for other pods.
    pub is_empty: bool,
    /// The term, if this member leads.
    pub leads: Option<u64>,
    /// Including learners.
    pub members: usize,
    pub voters: Vec<Voter>,
    /// The other voters that do not advance, or that lack a link to the rest. `None` from a member
    /// of an older release.
    pub impaired: Option<Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Voter {
    pub name: String,
    pub is_reachable: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Set {
    /// The pods that exist, by ordinal.
    pub pods: Vec<Pod>,
    /// The names of wanted pods that do not exist.
    pub missing: Vec<String>,
    pub min_ready: Duration,
    /// The strategy is `RollingUpdate`.
    pub is_rolling: bool,
    /// How long no report has been that of a leader.
    pub leaderless_for: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RolloutStep {
    /// Every pod is up to date and ready.
    Complete,
    Replace {
        pod: String,
        why: &'static str,
    },
    Wait(Wait),
}

/// Each names a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wait {
    Created(String),
    Terminated(String),
    /// It is deleted, and keeps voting until the quorum can spare it.
    Spared(String),
    /// The StatefulSet controller deletes it.
    Deleted(String),
    /// It has the new template, and is not available.
    Available(String),
    /// It is outdated and not ready, and may recover by itself.
    Recovers(String),
    /// Pods are ready, so there may be a leader that uses this pod's vote.
    Leader(String),
    Quorum(String),
    /// The reports may not show a fault yet that began just before the rollout.
    Observed(String),
    OnlyCopy(String),
}

pub(super) fn next(set: &Set) -> RolloutStep {
    let mut broken: Vec<_> = set.outdated().filter(|pod| !pod.is_ready).collect();
    // The pods that contribute the least to the cluster come first.
    broken.sort_by_key(|pod| (pod.has_started, pod.running_for.is_some(), set.uses(pod)));
    if let Some(pod) = broken.iter().find(|pod| set.delays_repair(pod).is_none()) {
        return RolloutStep::Replace { pod: pod.name.clone(), why: "it is not ready" };
    }
    if let Some(wait) = broken.first().and_then(|pod| set.delays_repair(pod)) {
        return RolloutStep::Wait(wait);
    }

    if let Some(wait) = set.in_flight() {
        return RolloutStep::Wait(wait);
    }
    if set.is_rolling
        && let Some(pod) = set.pods.iter().find(|pod| set.is_waiting(pod))
    {
        let unavailable = set.unavailable(Duration::ZERO);
        return RolloutStep::Wait(unavailable.unwrap_or_else(|| Wait::Spared(pod.name.clone())));
    }

    // The quorum may need every pod except the impaired one, whose restart may also be the repair.
    let is_sound = |pod: &Pod| !set.leader().is_some_and(|leader| leader.finds_impaired(pod));
    match set.outdated().min_by_key(|pod| (pod.leads().is_some(), is_sound(pod))) {
        Some(pod) => replace_ready(set, pod),
        None => finish(set),
    }
}

/// The step if `pod`, which is outdated and ready, is the next one to be replaced.
fn replace_ready(set: &Set, pod: &Pod) -> RolloutStep {
    let blocks_others = set.blocks_others(pod);
    if !blocks_others {
        if let Some(wait) = set.unavailable(set.min_ready) {
            return RolloutStep::Wait(wait);
        }
        if set.is_rolling {
            let highest = set.outdated().next().unwrap_or(pod);
            return RolloutStep::Wait(Wait::Deleted(highest.name.clone()));
        }
    }

    let is_impaired = |other: &Pod| set.report_for(pod).is_some_and(|it| it.finds_impaired(other));
    if let Some(wait) = set.needs(pod, |other| other.is_ready && !is_impaired(other)) {
        return RolloutStep::Wait(wait);
    }
    if pod.unchanged_for < OBSERVED_MIN {
        return RolloutStep::Wait(Wait::Observed(pod.name.clone()));
    }
    let why =
        if blocks_others { "the other pods cannot join it" } else { "the quorum does not need it" };
    RolloutStep::Replace { pod: pod.name.clone(), why }
}

/// The step if no pod is left to replace.
fn finish(set: &Set) -> RolloutStep {
    if let Some(pod) = set.pods.iter().find(|pod| pod.is_terminating()) {
        return RolloutStep::Wait(Wait::Terminated(pod.name.clone()));
    }
    match set.unavailable(Duration::ZERO) {
        Some(wait) => RolloutStep::Wait(wait),
        None => RolloutStep::Complete,
    }
}

impl Report {
    fn finds_impaired(&self, pod: &Pod) -> bool {
        self.impaired.as_ref().is_some_and(|names| names.contains(&pod.name))
    }
}

impl Pod {
    fn is_terminating(&self) -> bool {
        self.terminating_for.is_some()
    }

    fn is_stable(&self) -> bool {
        self.running_for.is_some_and(|time| time >= STABLE)
    }

    fn leads(&self) -> Option<u64> {
        self.report.as_ref()?.leads
    }

    fn is_running_with_data(&self) -> bool {
        self.running_for.is_some() && !self.is_empty()
    }

    fn is_empty(&self) -> bool {
        !self.has_started || self.report.as_ref().is_some_and(|it| it.is_empty)
    }
}

impl Set {
    fn leader(&self) -> Option<&Report> {
        let reports = self.pods.iter().filter_map(|pod| pod.report.as_ref());
        reports.filter(|it| it.leads.is_some()).max_by_key(|it| it.leads)
    }

    /// The report that says which voters are impaired if `pod` stops. The pod's own broken links
    /// make the others look impaired, and a leader of an older release cannot confirm that they
    /// are not.
    fn report_for<'s>(&'s self, pod: &'s Pod) -> Option<&'s Report> {
        match self.leader() {
            Some(leader) if leader.impaired.is_none() || leader.finds_impaired(pod) => Some(leader),
            Some(_) | None => pod.report.as_ref(),
        }
    }

    /// The pods that are still to be replaced, the highest ordinal first.
    fn outdated(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().rev().filter(|pod| !pod.is_updated && !pod.is_terminating())
    }

    fn updated(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| pod.is_updated && !pod.is_terminating())
    }

    /// Without the leader's report, every wanted pod counts as a voter.
    fn voters(&self) -> usize {
        self.leader().map_or(self.pods.len() + self.missing.len(), |it| it.voters.len())
    }

    /// Whether the pod's vote is part of a quorum that works.
    fn uses(&self, pod: &Pod) -> bool {
        self.votes(pod) && !pod.is_terminating()
    }

    fn votes(&self, pod: &Pod) -> bool {
        let is_voter = |it: &Voter| it.name == pod.name && it.is_reachable;
        self.leader().map_or(pod.is_ready, |it| it.voters.iter().any(is_voter))
    }

    /// Whether the pod is deleted, and its preStop hook waits for the repair of another pod.
    fn is_waiting(&self, pod: &Pod) -> bool {
        let is_slow = pod.terminating_for.is_some_and(|time| time >= STOP_LONG);
        is_slow && pod.report.is_some() && self.leader().is_some() && self.votes(pod)
    }

    /// A pod that is being replaced. One goes at a time.
    fn in_flight(&self) -> Option<Wait> {
        let stops = |pod: &&Pod| pod.terminating_for.is_some_and(|time| time < TERMINATING_LONG);
        if let Some(pod) = self.pods.iter().filter(stops).find(|pod| !self.is_waiting(pod)) {
            return Some(Wait::Terminated(pod.name.clone()));
        }
        self.missing.first().cloned().map(Wait::Created)
    }

    fn unavailable(&self, min_ready: Duration) -> Option<Wait> {
        let pod = self.updated().find(|pod| !pod.is_ready || pod.unchanged_for < min_ready)?;
        Some(Wait::Available(pod.name.clone()))
    }

    /// Why the cluster cannot spare the pod. Of the other voters, those count for which `counts`
    /// holds. One or two voters can never spare one, so it is enough that all are there.
    fn needs(&self, pod: &Pod, counts: impl Fn(&Pod) -> bool) -> Option<Wait> {
        // A node that has just died still has ready pods, which the leader has lately heard.
        let answers = |other: &Pod| other.report.is_some() || self.leader().is_none();
        let others = self.pods.iter().filter(|other| other.name != pod.name);
        let left = others.filter(|it| self.uses(it) && answers(it) && counts(it)).count();
        let voters = self.voters();
        let name = pod.name.clone();
        let may_have_leader = self.leader().is_none() && self.pods.iter().any(|it| it.is_ready);
        if may_have_leader && self.leaderless_for < LEADER_LONG {
            Some(Wait::Leader(name))
        } else if 2 * left > voters {
            None
        } else if self.uses(pod) && (voters > 2 || left + 1 < voters) {
            Some(Wait::Quorum(name))
        } else {
            (!pod.has_claim && !pod.is_empty()).then_some(Wait::OnlyCopy(name))
        }
    }

    /// Why a pod that is not ready is not replaced now.
    fn delays_repair(&self, pod: &Pod) -> Option<Wait> {
        if !pod.has_started {
            return None;
        }
        if let Some(wait) = self.needs(pod, |other| !other.is_updated || other.is_stable()) {
            return Some(wait);
        }
        if pod.running_for.is_none() && pod.unchanged_for >= DOWN_LONG {
            return None;
        }
        if let Some(wait) = self.in_flight() {
            return Some(wait);
        }
        // The new template has not shown yet that it starts.
        if !self.updated().any(Pod::is_stable)
            && let Some(unproven) = self.updated().next()
        {
            return Some(Wait::Available(unproven.name.clone()));
        }
        let has_quorum = 2 * self.pods.iter().filter(|it| self.uses(it)).count() > self.voters();
        let may_recover =
            !has_quorum && pod.is_running_with_data() && pod.unchanged_for < UNREADY_LONG;
        may_recover.then(|| Wait::Recovers(pod.name.clone()))
    }

    /// Whether this is the only member, and the updated pods run but cannot join it until it is
    /// replaced, for example because it has no peer port or a wrong peer URL.
    fn blocks_others(&self, pod: &Pod) -> bool {
        let is_alone = pod.leads().is_some() && self.leader().is_some_and(|it| it.members == 1);
        is_alone && self.updated().all(|other| other.is_stable() && other.is_empty())
    }
}

#[cfg(test)]
#[path = "policy_tests.rs"]
mod tests;
