//! The rules that choose the next step of a starting member. The first rule that applies gives the
//! step. The caller performs it, reads the facts again, and asks for the next one.
//!
//! A *forced recovery* makes this member the only member of its cluster. Each request for one has a
//! number, which is recorded so that it takes effect only once. A *standby* is a live copy of
//! another cluster (`wishes.follows`), and *promoting* it restores its data as a new cluster.

use super::facts::{Data, Facts, Listed, Pod, Rejoin, Request, ToPromote};
use super::step::{Refusal, StartStep, Wait};
use crate::cluster::bootstrap::{self, BootstrapStep};
use crate::cluster::siblings::{self, DiscoveryStep, Replicas, Sibling, Siblings};

/// Returns a step, or `None` if the rule does not apply.
pub(super) type Rule = fn(&Facts) -> Option<StartStep>;

/// The rules in order of precedence. The names are for the tests, which reorder the rules.
pub(super) const RULES: [(&str, Rule); 16] = [
    ("set aside", set_aside),
    ("read", make_readable),
    ("guard", guard),
    ("listen", |facts| (!facts.known.is_listening).then_some(StartStep::Listen)),
    ("unfinished restore", unfinished_restore),
    ("nothing to force", nothing_to_force),
    ("restored", restored),
    ("duplicate", duplicate),
    ("find cluster", find_cluster),
    ("fetch", fetch_snapshot),
    ("prepare", |facts| (!facts.known.is_prepared).then_some(StartStep::Prepare)),
    ("install", install),
    ("force", force),
    ("markers", clear_markers),
    ("record", settle_force_request),
    ("promote", begin_promotion),
];

pub fn next(facts: &Facts) -> StartStep {
    next_by(&RULES, facts)
}

pub(super) fn next_by(rules: &[(&str, Rule)], facts: &Facts) -> StartStep {
    if let Some(step) = rules.iter().find_map(|(_, rule)| rule(facts)) {
        return step;
    }
    // No rule applies, so only the final step remains: opening the data, or creating a cluster.
    if facts.disk.data == Data::Member { StartStep::Open } else { without_data(facts) }
}

/// Moves a pod's data into a subdirectory if `REJOIN` requests that, so that the pod can join
/// again. Damaged data is kept if the other pods have no quorum without it.
fn set_aside(Facts { disk, wishes, known }: &Facts) -> Option<StartStep> {
    let is_pod = wishes.pod.is_some();
    if !is_pod {
        return None;
    }
    // An interrupted move is always completed.
    if disk.is_setting_aside {
        return Some(StartStep::SetAside(disk.rejoin));
    }
    let reason = disk.rejoin?;
    Some(match (reason, known.others_have_quorum) {
        (Rejoin::Damaged, None) => StartStep::AskForQuorum,
        (Rejoin::Damaged, Some(false)) => StartStep::KeepDamaged,
        _ => StartStep::SetAside(Some(reason)),
    })
}

/// Cleans up, migrates or refuses the data. Later rules see only `Data::Member` or `Data::None`.
fn make_readable(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    match disk.data {
        Data::Unusable => Some(StartStep::Refuse(Refusal::Unusable)),
        Data::Unfinished => Some(StartStep::DiscardUnfinished),
        // If `CREATING` stayed and `IDENTITY` were lost later, the data would count as unfinished.
        Data::Old | Data::Member if disk.is_creating => Some(StartStep::FinishCreation),
        Data::Old => Some(StartStep::Migrate),
        Data::None | Data::Member => None,
    }
}

/// Creates the file that keeps etcd from starting on this directory. The file is created only once
/// there is data, because release c39ef61 refuses an empty directory with an unknown file.
fn guard(Facts { disk, known, .. }: &Facts) -> Option<StartStep> {
    let is_due = disk.data == Data::Member && !disk.has_guard;
    (is_due && !known.has_tried_guard).then_some(StartStep::Guard)
}

/// Discards an interrupted restore if the settings will repeat it, and otherwise refuses to start.
fn unfinished_restore(Facts { disk, wishes, .. }: &Facts) -> Option<StartStep> {
    if !disk.is_restoring || disk.data == Data::Member {
        return None;
    }
    let will_repeat = wishes.follows || wishes.pod.is_some_and(|it| it.restores || it.promotes);
    if will_repeat {
        Some(StartStep::DiscardRestore)
    } else {
        Some(StartStep::Refuse(Refusal::UnfinishedRestore))
    }
}

/// Refuses or uses up a request for a forced recovery if there is no data to recover. A request is
/// meant for the data that a start finds. It must not apply to the cluster that this start creates
/// or joins, neither now nor at a later start.
fn nothing_to_force(Facts { disk, wishes, .. }: &Facts) -> Option<StartStep> {
    if disk.has_served() {
        None
    } else if wishes.force_needs_data && disk.data != Data::Member {
        Some(StartStep::Refuse(Refusal::ForceWithoutData))
    } else if wishes.force > disk.forced {
        Some(StartStep::RecordForce)
    } else {
        (disk.request != Request::None).then_some(StartStep::DropRequest)
    }
}

/// Turns restored data into a new cluster, but only once no other member can have data. Otherwise
/// several restored directories would become several clusters behind one list of endpoints.
fn restored(Facts { disk, wishes, known }: &Facts) -> Option<StartStep> {
    if disk.data != Data::Member || !disk.is_restored {
        return None;
    }
    // Any request for a forced recovery overrides this refusal. The request is not compared with
    // `disk.forced`, because `nothing_to_force` has already recorded it there.
    if disk.omits_peers && wishes.force == 0 {
        return Some(StartStep::Refuse(Refusal::OmitsPeers));
    }
    let is_alone = wishes.pod.is_none() && !wishes.lists_others;
    if is_alone {
        return Some(StartStep::NameMembers);
    }
    let Some((replicas, others)) = &known.siblings else { return Some(StartStep::AskSiblings) };
    Some(match wishes.pod {
        Some(pod) => restored_as_pod(pod, replicas, others),
        None => restored_on_host(others),
    })
}

/// A host with restored data waits until every other listed member has reported that it is empty.
fn restored_on_host(others: &Siblings) -> StartStep {
    let not_empty = others.iter().filter(|(_, sibling)| **sibling != Sibling::Empty);
    let may_have_data: Vec<_> = not_empty.map(|(index, _)| *index).collect();
    if may_have_data.is_empty() {
        StartStep::NameMembers
    } else {
        StartStep::Wait(Wait::Silent(may_have_data))
    }
}

/// A pod with restored data waits in the cases in which an empty pod would join or wait for data.
fn restored_as_pod(pod: Pod, replicas: &Replicas, others: &Siblings) -> StartStep {
    match siblings::next(pod.ordinal, &[], replicas, others) {
        DiscoveryStep::Join(members) => StartStep::Wait(Wait::WithData(members)),
        DiscoveryStep::WaitFor(silent) => StartStep::Wait(Wait::Silent(silent)),
        DiscoveryStep::WaitForReplicas(why) => StartStep::Wait(Wait::Replicas(why)),
        _none_has_data => StartStep::NameMembers,
    }
}

/// Refuses to start if another process has run with this member's id. A forced recovery is allowed,
/// because it makes this directory the only member.
fn duplicate(facts: &Facts) -> Option<StartStep> {
    let is_allowed = facts.is_forcing() || facts.known.has_forced;
    (facts.disk.is_duplicate && !is_allowed).then_some(StartStep::Refuse(Refusal::Duplicate))
}

/// Lets a pod with data check once that no other pod leads a different cluster, and lets a member
/// without data obtain some. Creating a new cluster is the last step of a start, so it is left
/// until no rule applies.
fn find_cluster(facts: &Facts) -> Option<StartStep> {
    if facts.disk.data == Data::Member {
        let is_due = facts.wishes.pod.is_some() && !facts.known.has_checked_cluster;
        return is_due.then_some(StartStep::CheckCluster);
    }
    match without_data(facts) {
        StartStep::Create(_) => None,
        step => Some(step),
    }
}

/// The next step of a member that has no data.
fn without_data(facts: &Facts) -> StartStep {
    let step = match facts.wishes.pod {
        Some(_) if to_promote(facts) == ToPromote::Aside => StartStep::Promote,
        Some(pod) => as_pod(facts, pod),
        None if facts.wishes.lists_others || facts.disk.has_agreed_names => with_listed(facts),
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
fn alone(Facts { disk, wishes, .. }: &Facts) -> StartStep {
    if disk.has_etcd_data {
        StartStep::Refuse(Refusal::BesideEtcd)
    } else if wishes.only_joins {
        StartStep::Refuse(Refusal::OnlyJoins)
    } else if wishes.follows {
        StartStep::Copy
    } else {
        StartStep::Create(Vec::new())
    }
}

/// The next step of a member without data that joins, or bootstraps with, the listed members.
fn with_listed(Facts { disk, wishes, known }: &Facts) -> StartStep {
    let Some(Listed { own, members }) = &known.listed else { return StartStep::AskListed };
    let step = match bootstrap::next(*own, members) {
        BootstrapStep::Wait(reason) => return StartStep::Wait(Wait::Bootstrap(reason)),
        BootstrapStep::Join => return StartStep::Join(Vec::new()),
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
    } else if wishes.only_joins {
        StartStep::Wait(Wait::OnlyJoins)
    } else if wishes.follows {
        // A new standby is not bootstrapped: its first member copies the source, and the others
        // wait to join that member.
        let is_first_host = *own == 0 && wishes.pod.is_none();
        if is_first_host { StartStep::Copy } else { StartStep::Wait(Wait::Copy) }
    } else {
        step
    }
}

/// The next step of a pod that has no data.
fn as_pod(facts: &Facts, pod: Pod) -> StartStep {
    let Facts { disk, wishes, known } = facts;
    let Some((replicas, others)) = &known.siblings else { return StartStep::AskSiblings };
    let discovery = if pod.restores || wishes.follows {
        siblings::next_to_restore(pod.ordinal, &disk.agreed, replicas, others)
    } else {
        siblings::next(pod.ordinal, &disk.agreed, replicas, others)
    };
    match discovery {
        // A pod records durably that a cluster exists before it joins, and then never creates a new
        // one.
        DiscoveryStep::Join(_) if !disk.is_joining => StartStep::MarkJoining,
        DiscoveryStep::Join(members) => StartStep::Join(members),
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
        DiscoveryStep::Restore | DiscoveryStep::WaitForRestore if wishes.only_joins => {
            StartStep::Wait(Wait::OnlyJoins)
        }
        DiscoveryStep::Restore => alone(facts),
        DiscoveryStep::WaitForRestore => StartStep::Wait(Wait::Copy),

        DiscoveryStep::WaitFor(silent) => StartStep::Wait(Wait::Silent(silent)),
        DiscoveryStep::WaitForReplicas(why) => StartStep::Wait(Wait::Replicas(why)),
        DiscoveryStep::WaitForCluster => StartStep::Wait(Wait::Cluster),
    }
}

/// Fetches a snapshot from another member if the data differs from the majority's or is damaged.
fn fetch_snapshot(facts: &Facts) -> Option<StartStep> {
    let Facts { disk, known, .. } = facts;
    // In a forced recovery, there is no other member to fetch a snapshot from.
    if disk.data != Data::Member || disk.has_snapshot || facts.is_forcing() || known.has_forced {
        None
    } else if disk.differs {
        Some(StartStep::Replace)
    } else {
        (disk.is_damaged && !known.has_tried_repair).then_some(StartStep::Repair)
    }
}

/// Installs a received snapshot. This precedes a forced recovery, because the snapshot would bring
/// back the members that the recovery removes.
fn install(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    (disk.data == Data::Member && disk.has_snapshot).then_some(StartStep::Install)
}

fn force(facts: &Facts) -> Option<StartStep> {
    (facts.is_forcing() && !facts.known.has_forced).then_some(StartStep::Force)
}

/// Deletes the markers of different, damaged or duplicate data. This follows a forced recovery,
/// because the markers still apply until the recovery is complete.
fn clear_markers(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    (disk.differs || disk.is_damaged || disk.is_duplicate).then_some(StartStep::ClearMarkers)
}

/// Records a request for a forced recovery as used, or drops a request that was not acted on. This
/// follows the recovery, so that a crash repeats the recovery. It precedes serving, so that no
/// later start repeats it.
fn settle_force_request(Facts { disk, wishes, known }: &Facts) -> Option<StartStep> {
    if wishes.force > disk.forced {
        Some(StartStep::RecordForce)
    } else if disk.request == Request::None {
        None
    } else if known.has_forced {
        Some(StartStep::RecordRecovery)
    } else {
        Some(StartStep::DropRequest)
    }
}

/// Begins the promotion of a standby. This rule is the last, so that data that differs or is
/// incomplete is never promoted. The setting names the standby's cluster id and the new cluster
/// gets another id, so the setting takes effect only once.
fn begin_promotion(facts: &Facts) -> Option<StartStep> {
    let is_due = facts.disk.has_served() && to_promote(facts) == ToPromote::InUse;
    is_due.then_some(StartStep::BeginPromotion)
}

/// Where the data to promote is. Only pod 0 promotes, and only if its settings ask for that.
fn to_promote(Facts { disk, wishes, .. }: &Facts) -> ToPromote {
    let promotes = matches!(wishes.pod, Some(Pod { ordinal: 0, promotes: true, .. }));
    if promotes { disk.to_promote } else { ToPromote::Nowhere }
}
