//! Decides which pod a rollout replaces next. No I/O; `policy_tests.rs` is the specification.
//!
//! A pod is *updated* if it has the StatefulSet's current template, and *outdated* otherwise. An
//! updated pod is *available* once it has been ready for `minReadySeconds`. A voter is *impaired*
//! if it stores no new entries or lacks a connection to another voter.
//!
//! | an outdated pod | is replaced when |
//! |---|---|
//! | in which core has never started | at once |
//! | that has kept exiting for [`CRASH_LOOP_TIMEOUT`] | no quorum depends on it |
//! | that is not ready for another reason | no quorum depends on it, and an updated pod (if there is any) has shown that the new template starts; without a quorum, a running pod with data first gets [`RECOVERY_GRACE`] to recover |
//! | that is ready | it has been observed for [`OBSERVED_MIN`], all updated pods are available, and the other voters are a quorum; an impaired follower first, and the leader last |
//! | that is ready and the only member, while the updated pods run without joining it | it has been observed for [`OBSERVED_MIN`], with either update strategy |
//!
//! Except in the first two rows, a pod also waits until the previous replacement has been created.
//!
//! With the strategy `RollingUpdate`, the StatefulSet controller replaces the ready pods, and each
//! waits in its preStop hook until the quorum can spare it.
//!
//! Deleting a pod without a persistent volume claim destroys its data. Such a pod is therefore
//! replaced only if it has no data, or if a quorum has a copy.

use std::time::Duration;

/// A pod is stable once its containers have run this long without a restart. A stable, updated pod
/// shows that the new template can start.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// A ready pod is observed this long before it is replaced, so that the reports show any fault that
/// began just before. Members need up to 5 s to notice a fault, and reports are up to 1 s old.
const OBSERVED_MIN: Duration = Duration::from_secs(6);
/// While there is no quorum, a running pod that is not ready gets this long to recover by itself,
/// because an election may be in progress.
const RECOVERY_GRACE: Duration = Duration::from_secs(15);
/// After this time a pod that keeps exiting is replaced, even if the new template does not start.
const CRASH_LOOP_TIMEOUT: Duration = Duration::from_secs(60);
/// If no pod has reported as the leader for this long, the policy relies on the pods' readiness
/// instead. By then Kubernetes has noticed a node that has died.
const LEADER_REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// If a pod still votes this long after its deletion, its preStop hook is assumed to be waiting for
/// the quorum.
const HELD_BY_HOOK_AFTER: Duration = Duration::from_secs(15);
/// A pod that has been terminating this long is assumed to be on a lost node. It counts as a member
/// that is down, and no longer as a replacement in progress.
const NODE_LOST_AFTER: Duration = Duration::from_secs(120);

/// The state of one pod. The controller measures all durations itself, because the clocks of the
/// nodes may differ.
#[derive(Debug, Clone, Default)]
pub(super) struct Pod {
    pub name: String,
    pub is_updated: bool,
    /// The pod's data is on a persistent volume.
    pub has_claim: bool,
    /// Core has run in this pod at some time.
    pub has_started: bool,
    /// How long the pod has been terminating. A pod beyond the number of replicas also counts as
    /// terminating.
    pub terminating_for: Option<Duration>,
    /// How long all containers have run without a restart.
    pub running_for: Option<Duration>,
    pub is_ready: bool,
    /// How long `is_ready` has had its value.
    pub readiness_unchanged_for: Duration,
    /// `None` if the pod's sidecar does not answer, or has no current response from core.
    pub report: Option<Report>,
}

/// What a member says of its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub is_ready: bool,
    /// Core has no data, and waits for other pods.
    pub is_empty: bool,
    /// The term, if this member leads.
    pub leader_term: Option<u64>,
    /// The number of members, including learners.
    pub members: usize,
    pub voters: Vec<Voter>,
    /// The names of the other voters that are impaired.
    pub impaired: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Voter {
    pub name: String,
    pub is_reachable: bool,
}

/// The state of the StatefulSet and its pods.
#[derive(Debug, Clone, Default)]
pub(super) struct StatefulSetState {
    /// The pods that exist, by ordinal.
    pub pods: Vec<Pod>,
    /// The names of the pods that should exist but do not.
    pub missing: Vec<String>,
    pub min_ready: Duration,
    /// The strategy is `RollingUpdate`.
    pub is_rolling: bool,
    /// How long no pod has reported that it is the leader.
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

/// What the rollout is waiting for. Each variant names what is still to come, and contains the name
/// of a pod. The methods named `*_blocker` return a `Wait` if their condition holds up the rollout,
/// and otherwise `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wait {
    /// For the missing pod to be created.
    Creation(String),
    /// For the pod to finish terminating.
    Termination(String),
    /// For the pod's preStop hook to end. The pod is already deleted, but keeps voting until the
    /// quorum can spare it.
    EndOfPreStopHook(String),
    /// For the StatefulSet controller to delete the pod.
    Deletion(String),
    /// For the updated pod to become available.
    Availability(String),
    /// For the outdated pod, which is not ready, to recover by itself.
    Recovery(String),
    /// For a leader's report. Some pods are ready, so there may be a leader that needs this pod's
    /// vote.
    LeaderReport(String),
    /// For the other voters to be a quorum without the pod, which is not deleted yet.
    QuorumWithout(String),
    /// For the pod to have been ready for [`OBSERVED_MIN`].
    EndOfObservation(String),
    /// For a quorum to have a copy of the data that deleting the pod would destroy.
    CopyOfData(String),
}

/// Returns the next step. Outdated pods that are not ready are replaced first, and ready pods only
/// when no other replacement is in progress.
pub(super) fn next(set: &StatefulSetState) -> RolloutStep {
    if let Some(step) = replace_unready(set) {
        return step;
    }
    if let Some(wait) = set.replacement_blocker().or_else(|| set.hook_blocker()) {
        return RolloutStep::Wait(wait);
    }

    // An impaired follower goes first: the quorum may need every other pod, and a restart may
    // repair the follower. The leader goes last. In the key, `false` sorts first.
    let order = |pod: &&Pod| (pod.leader_term().is_some(), !set.leader_finds_impaired(pod));
    match set.outdated().min_by_key(order) {
        Some(pod) => replace_ready(set, pod),
        None => complete_or_wait(set),
    }
}

/// The step for the outdated pods that are not ready, or `None` if there is no such pod.
fn replace_unready(set: &StatefulSetState) -> Option<RolloutStep> {
    let mut unready: Vec<_> = set.outdated().filter(|pod| !pod.is_ready).collect();
    // `false` sorts first, so the pods that contribute the least to the cluster come first: those
    // that have never started, then those that do not run, then those that do not vote.
    unready
        .sort_by_key(|pod| (pod.has_started, pod.running_for.is_some(), set.is_active_voter(pod)));
    if let Some(pod) = unready.iter().find(|pod| set.unready_pod_blocker(pod).is_none()) {
        return Some(RolloutStep::Replace { pod: pod.name.clone(), why: "it is not ready" });
    }
    // All of them are blocked, so the reason of the first one is reported.
    set.unready_pod_blocker(unready.first()?).map(RolloutStep::Wait)
}

/// The step if `pod`, which is outdated and ready, is the next one to be replaced.
fn replace_ready(set: &StatefulSetState, pod: &Pod) -> RolloutStep {
    // If the pod keeps the updated pods from joining, waiting for them would never end.
    let may_block_joins = set.may_block_joins(pod);
    if !may_block_joins {
        if let Some(wait) = set.availability_blocker(set.min_ready) {
            return RolloutStep::Wait(wait);
        }
        if set.is_rolling {
            // The StatefulSet controller deletes the ready pods itself, the highest ordinal first.
            let highest = set.outdated().next().unwrap_or(pod);
            return RolloutStep::Wait(Wait::Deletion(highest.name.clone()));
        }
    }

    let impairment_report = set.impairment_report_for(pod);
    let is_reliable = |other: &Pod| {
        other.is_ready && !impairment_report.is_some_and(|it| it.finds_impaired(other))
    };
    if let Some(wait) = set.quorum_or_data_loss_blocker(pod, is_reliable) {
        return RolloutStep::Wait(wait);
    }
    if pod.readiness_unchanged_for < OBSERVED_MIN {
        return RolloutStep::Wait(Wait::EndOfObservation(pod.name.clone()));
    }
    let why = if may_block_joins {
        "the other pods cannot join it"
    } else {
        "the quorum does not need it"
    };
    RolloutStep::Replace { pod: pod.name.clone(), why }
}

/// The step if no pod is left to replace.
fn complete_or_wait(set: &StatefulSetState) -> RolloutStep {
    if let Some(pod) = set.pods.iter().find(|pod| pod.is_terminating()) {
        return RolloutStep::Wait(Wait::Termination(pod.name.clone()));
    }
    match set.readiness_blocker() {
        Some(wait) => RolloutStep::Wait(wait),
        None => RolloutStep::Complete,
    }
}

impl Report {
    fn finds_impaired(&self, pod: &Pod) -> bool {
        self.impaired.contains(&pod.name)
    }
}

impl Pod {
    fn is_terminating(&self) -> bool {
        self.terminating_for.is_some()
    }

    fn is_stable(&self) -> bool {
        self.running_for.is_some_and(|time| time >= STABLE_AFTER)
    }

    fn leader_term(&self) -> Option<u64> {
        self.report.as_ref()?.leader_term
    }

    fn is_running_with_data(&self) -> bool {
        self.running_for.is_some() && !self.is_empty()
    }

    /// Whether the pod has no data to lose, because core has never started in it or reports that it
    /// has none.
    fn is_empty(&self) -> bool {
        !self.has_started || self.report.as_ref().is_some_and(|it| it.is_empty)
    }
}

impl StatefulSetState {
    /// The leader's report. If several pods claim to lead, the highest term wins.
    fn leader_report(&self) -> Option<&Report> {
        let reports = self.pods.iter().filter_map(|pod| pod.report.as_ref());
        reports.filter(|it| it.leader_term.is_some()).max_by_key(|it| it.leader_term)
    }

    fn leader_finds_impaired(&self, pod: &Pod) -> bool {
        self.leader_report().is_some_and(|it| it.finds_impaired(pod))
    }

    /// Chooses the report that says which other voters are impaired when `pod` is to be stopped.
    ///
    /// This is normally the pod's own report. If the leader finds the pod impaired, it is the
    /// leader's report, because the pod's broken connections may make the others look impaired.
    fn impairment_report_for<'s>(&'s self, pod: &'s Pod) -> Option<&'s Report> {
        if self.leader_finds_impaired(pod) { self.leader_report() } else { pod.report.as_ref() }
    }

    /// The pods that are still to be replaced, the highest ordinal first.
    fn outdated(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().rev().filter(|pod| !pod.is_updated && !pod.is_terminating())
    }

    fn updated(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| pod.is_updated && !pod.is_terminating())
    }

    /// The number of voters. Without a leader's report, every pod counts, including missing pods.
    fn voter_count(&self) -> usize {
        self.leader_report().map_or(self.pods.len() + self.missing.len(), |it| it.voters.len())
    }

    /// Whether the pod votes and is not terminating.
    fn is_active_voter(&self, pod: &Pod) -> bool {
        self.votes(pod) && !pod.is_terminating()
    }

    /// Whether the leader lists the pod as a reachable voter. Without a leader's report, every
    /// ready pod is assumed to vote.
    fn votes(&self, pod: &Pod) -> bool {
        let is_voter = |it: &Voter| it.name == pod.name && it.is_reachable;
        self.leader_report().map_or(pod.is_ready, |it| it.voters.iter().any(is_voter))
    }

    /// Whether the pod is deleted, and its preStop hook waits for the repair of another pod.
    fn is_held_by_hook(&self, pod: &Pod) -> bool {
        let is_slow = pod.terminating_for.is_some_and(|time| time >= HELD_BY_HOOK_AFTER);
        is_slow && pod.report.is_some() && self.leader_report().is_some() && self.votes(pod)
    }

    /// Returns a wait if a pod is still terminating or has not been recreated, because only one pod
    /// is replaced at a time. A pod whose preStop hook waits for the quorum does not count.
    fn replacement_blocker(&self) -> Option<Wait> {
        let is_stopping =
            |pod: &&Pod| pod.terminating_for.is_some_and(|time| time < NODE_LOST_AFTER);
        if let Some(pod) =
            self.pods.iter().filter(is_stopping).find(|pod| !self.is_held_by_hook(pod))
        {
            return Some(Wait::Termination(pod.name.clone()));
        }
        self.missing.first().cloned().map(Wait::Creation)
    }

    /// Returns a wait if a preStop hook holds up a `RollingUpdate`. If an updated pod is not ready,
    /// the wait names that pod, and otherwise the pod that is held.
    fn hook_blocker(&self) -> Option<Wait> {
        if !self.is_rolling {
            return None;
        }
        let held = self.pods.iter().find(|pod| self.is_held_by_hook(pod))?;
        Some(self.readiness_blocker().unwrap_or_else(|| Wait::EndOfPreStopHook(held.name.clone())))
    }

    /// Returns a wait for an updated pod that is not ready, if there is one.
    fn readiness_blocker(&self) -> Option<Wait> {
        self.availability_blocker(Duration::ZERO)
    }

    /// Returns a wait for an updated pod that has not been ready for `min_ready`, if there is one.
    fn availability_blocker(&self, min_ready: Duration) -> Option<Wait> {
        let pod =
            self.updated().find(|pod| !pod.is_ready || pod.readiness_unchanged_for < min_ready)?;
        Some(Wait::Availability(pod.name.clone()))
    }

    /// Returns a wait if deleting `pod` could cost the cluster its quorum, or destroy the only copy
    /// of some data. Another voter counts towards the remaining quorum only if `is_reliable`
    /// accepts it.
    fn quorum_or_data_loss_blocker(
        &self,
        pod: &Pod,
        is_reliable: impl Fn(&Pod) -> bool,
    ) -> Option<Wait> {
        let name = pod.name.clone();
        let may_have_unseen_leader =
            self.leader_report().is_none() && self.pods.iter().any(|it| it.is_ready);
        if may_have_unseen_leader && self.leaderless_for < LEADER_REPORT_TIMEOUT {
            return Some(Wait::LeaderReport(name));
        }

        let remaining_voters = self.count_voters_besides(pod, is_reliable);
        if self.is_quorum(remaining_voters) {
            return None;
        }

        // A cluster of one or two voters can never spare a voter. Its pod may be replaced anyway,
        // provided that no other voter is missing.
        let voters = self.voter_count();
        let is_small_and_complete = voters <= 2 && remaining_voters + 1 >= voters;
        if self.is_active_voter(pod) && !is_small_and_complete {
            return Some(Wait::QuorumWithout(name));
        }

        // The other voters are no quorum, so they may lack some of this pod's data.
        let would_lose_data = !pod.has_claim && !pod.is_empty();
        would_lose_data.then_some(Wait::CopyOfData(name))
    }

    /// Counts the active voters, other than `pod`, that `is_reliable` accepts.
    fn count_voters_besides(&self, pod: &Pod, is_reliable: impl Fn(&Pod) -> bool) -> usize {
        // Just after a node has died, its pods still look ready and reachable. If there is a
        // leader, a pod therefore counts only if its sidecar answers.
        let answers = |other: &Pod| other.report.is_some() || self.leader_report().is_none();
        let others = self.pods.iter().filter(|other| other.name != pod.name);
        others.filter(|it| self.is_active_voter(it) && answers(it) && is_reliable(it)).count()
    }

    /// Whether this number of voters is a majority of all voters.
    fn is_quorum(&self, voters: usize) -> bool {
        2 * voters > self.voter_count()
    }

    /// Returns a wait if `pod`, which is outdated and not ready, must not be replaced yet. The
    /// order of the rules is their precedence, and the first one that applies decides:
    ///
    /// 1. A pod in which core has never started is replaced, because it has nothing to lose.
    /// 2. A pod is kept if the quorum or the data depends on it, however broken it is.
    /// 3. A pod that keeps exiting is replaced after [`CRASH_LOOP_TIMEOUT`].
    /// 4. Any other pod waits for a replacement in progress, then for the new template to start,
    ///    and then for its own recovery.
    fn unready_pod_blocker(&self, pod: &Pod) -> Option<Wait> {
        if !pod.has_started {
            return None;
        }
        // An updated pod counts towards the quorum only once it has shown that it keeps running.
        let is_reliable = |other: &Pod| !other.is_updated || other.is_stable();
        if let Some(wait) = self.quorum_or_data_loss_blocker(pod, is_reliable) {
            return Some(wait);
        }
        let keeps_exiting =
            pod.running_for.is_none() && pod.readiness_unchanged_for >= CRASH_LOOP_TIMEOUT;
        if keeps_exiting {
            return None;
        }
        self.replacement_blocker()
            .or_else(|| self.unproven_template_blocker())
            .or_else(|| self.recovery_blocker(pod))
    }

    /// Returns a wait if there are updated pods but none is stable, so that a faulty template does
    /// not spread.
    fn unproven_template_blocker(&self) -> Option<Wait> {
        if self.updated().any(Pod::is_stable) {
            return None;
        }
        self.updated().next().map(|unproven| Wait::Availability(unproven.name.clone()))
    }

    /// Returns a wait if `pod` may be unready only because an election is in progress.
    fn recovery_blocker(&self, pod: &Pod) -> Option<Wait> {
        let active_voters = self.pods.iter().filter(|it| self.is_active_voter(it)).count();
        let has_quorum = self.is_quorum(active_voters);
        let may_recover = !has_quorum
            && pod.is_running_with_data()
            && pod.readiness_unchanged_for < RECOVERY_GRACE;
        may_recover.then(|| Wait::Recovery(pod.name.clone()))
    }

    /// Whether `pod` is the only member, and all updated pods run but remain without data. They may
    /// be unable to join until `pod` is replaced, for example because it has no peer port or a
    /// wrong peer URL.
    ///
    /// This is also true if no pod is updated, as in a StatefulSet of one replica. This controller
    /// then replaces the only member itself, even with the strategy `RollingUpdate`.
    fn may_block_joins(&self, pod: &Pod) -> bool {
        let is_alone =
            pod.leader_term().is_some() && self.leader_report().is_some_and(|it| it.members == 1);
        is_alone && self.updated().all(|other| other.is_stable() && other.is_empty())
    }
}

#[cfg(test)]
#[path = "policy_tests.rs"]
mod tests;
