//! Chooses the next step of a starting member that has no data: it joins a cluster, creates one,
//! restores data, waits, or refuses to start. `rules.rs` defines the terms.
//!
//! The *listed* members are those that would create a cluster together. They first *agree* durably
//! on who takes part, and then each of them creates the cluster. This is the *bootstrap*.

use super::facts::{Facts, Listed, Pod, StartProgress, ToPromote};
use super::step::{Refusal, StartStep, Wait};
use crate::cluster::bootstrap::{self, BootstrapStep};
use crate::cluster::siblings::{self, DiscoveryStep};

/// The step that creates a cluster whose only member is this one.
const CREATE_ALONE: StartStep = StartStep::Create(Vec::new());
/// The step that joins through the members that are listed or have called, instead of certain pods.
const JOIN_LISTED: StartStep = StartStep::Join(Vec::new());

/// The next step of a member that has no data.
pub(super) fn without_data(facts: &Facts) -> StartStep {
    let step = match facts.options.pod {
        // An earlier step has moved a standby's data aside, in order to promote it.
        Some(_) if data_to_promote(facts) == ToPromote::Aside => StartStep::Promote,
        Some(pod) => as_pod(facts, pod),
        // An agreement from an earlier start names other members, even if the settings do not.
        None if facts.options.lists_others || facts.disk.has_agreed_names => with_listed(facts),
        None => alone(facts),
    };
    match step {
        // A complete snapshot contains the data of a cluster, so no other is created beside it.
        StartStep::Create(_) | StartStep::Copy if facts.disk.has_snapshot => {
            StartStep::Refuse(Refusal::BesideSnapshot)
        }
        step => step,
    }
}

/// The next step of a member that has no data and no other members to ask.
fn alone(Facts { disk, options, progress }: &Facts) -> StartStep {
    if disk.has_etcd_data {
        StartStep::Refuse(Refusal::BesideEtcd)
    } else if disk.is_joining {
        JOIN_LISTED
    } else if options.only_joins {
        StartStep::Refuse(Refusal::OnlyJoins)
    } else if options.follows {
        StartStep::Copy
    } else {
        unless_earlier_store(progress, CREATE_ALONE)
    }
}

/// Returns `step`, which leads to an empty store, once the sidecar has found no earlier store.
fn unless_earlier_store(progress: &StartProgress, step: StartStep) -> StartStep {
    match progress.may_begin_empty {
        None => StartStep::AskSidecar,
        Some(false) => StartStep::Wait(Wait::EarlierStore),
        Some(true) => step,
    }
}

/// The next step of a member without data that joins, or bootstraps with, the listed members.
fn with_listed(Facts { disk, options, progress }: &Facts) -> StartStep {
    let Some(Listed { own, members }) = &progress.listed else {
        return StartStep::AskBootstrapState;
    };
    // A member has called this host, so a cluster exists, even if no listed member knows it.
    if disk.is_joining && disk.agreed.is_empty() {
        return JOIN_LISTED;
    }
    let step = match bootstrap::next(*own, members) {
        BootstrapStep::Wait(reason) => return StartStep::Wait(Wait::Bootstrap(reason)),
        BootstrapStep::Join => return JOIN_LISTED,
        BootstrapStep::Agree(list) => StartStep::Agree(list),
        BootstrapStep::Begin(list) => StartStep::Create(list),
    };
    let mut responses = members.iter().filter_map(|(_, response)| response.as_ref());
    let has_cluster = responses.any(|it| it.cluster_id != 0);
    if has_cluster {
        // Another member has already begun the cluster to which this member has agreed.
        return step;
    }

    // The step would lead to a new, empty cluster, which the directory or the settings may forbid.
    if disk.has_etcd_data {
        StartStep::Wait(Wait::BesideEtcd)
    } else if options.only_joins {
        StartStep::Wait(Wait::OnlyJoins)
    } else if options.follows {
        // A new standby is not bootstrapped: its first member copies the source, and the others
        // wait to join that member.
        let is_first_host = *own == 0 && options.pod.is_none();
        if is_first_host { StartStep::Copy } else { StartStep::Wait(Wait::Copy) }
    } else {
        unless_earlier_store(progress, step)
    }
}

/// The next step of a pod that has no data.
fn as_pod(facts: &Facts, pod: Pod) -> StartStep {
    let Facts { disk, options, progress } = facts;
    let Some((replicas, others)) = &progress.siblings else { return StartStep::AskWhoHasData };
    // A standby's first copy of its source is a restore too.
    let begins_with_restore = pod.restores || options.follows;
    let discovery = if begins_with_restore {
        siblings::next_to_restore(pod.ordinal, &disk.agreed, replicas, others)
    } else {
        siblings::next(pod.ordinal, &disk.agreed, replicas, others)
    };
    match discovery {
        // A pod records durably that a cluster exists before it joins.
        DiscoveryStep::Join(_) if !disk.is_joining => StartStep::MarkJoining,
        DiscoveryStep::Join(members) => StartStep::Join(members),
        // With that record, it takes none of the steps below that would create a new cluster.
        DiscoveryStep::Bootstrap(_) | DiscoveryStep::Resume | DiscoveryStep::Restore
            if disk.is_joining =>
        {
            StartStep::Wait(Wait::KnownCluster)
        }

        // A single pod has no other pod to agree with.
        DiscoveryStep::Bootstrap(1) => alone(facts),
        DiscoveryStep::Bootstrap(_) | DiscoveryStep::Resume => with_listed(facts),

        DiscoveryStep::Restore if pod.restores => StartStep::Restore,
        DiscoveryStep::WaitForRestore if pod.restores => StartStep::Wait(Wait::Restore),
        // Without `pod.restores`, the data to restore is a standby's first copy of its source. Pod
        // 0 makes that copy, as a single member would.
        DiscoveryStep::Restore | DiscoveryStep::WaitForRestore if options.only_joins => {
            StartStep::Wait(Wait::OnlyJoins)
        }
        DiscoveryStep::Restore => alone(facts),
        DiscoveryStep::WaitForRestore => StartStep::Wait(Wait::Copy),

        DiscoveryStep::WaitFor(silent) => StartStep::Wait(Wait::Silent(silent)),
        DiscoveryStep::WaitForReplicas(why) => StartStep::Wait(Wait::Replicas(why)),
        DiscoveryStep::WaitForCluster => StartStep::Wait(Wait::Cluster),
    }
}

/// Where the data to promote is. Only pod 0 promotes, and only if its settings ask for that.
pub(super) fn data_to_promote(Facts { disk, options, .. }: &Facts) -> ToPromote {
    let promotes = matches!(options.pod, Some(Pod { ordinal: 0, promotes: true, .. }));
    if promotes { disk.to_promote } else { ToPromote::Nowhere }
}
