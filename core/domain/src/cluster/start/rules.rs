//! The order of a start. The first rule that applies gives the next step.

use super::facts::{Data, Facts, Listed, Pod, Rejoin, Request, ToPromote};
use super::step::{Refusal, StartStep, Wait};
use crate::cluster::bootstrap;
use crate::cluster::siblings::{self, Sibling};

pub(super) type Rule = fn(&Facts) -> Option<StartStep>;

/// The names are for the tests, which move rules.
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
    ("record", record),
    ("promote", begin_promotion),
];

pub fn next(facts: &Facts) -> StartStep {
    next_by(&RULES, facts)
}

pub(super) fn next_by(rules: &[(&str, Rule)], facts: &Facts) -> StartStep {
    rules.iter().find_map(|(_, rule)| rule(facts)).unwrap_or_else(|| match facts.disk.data {
        Data::Member => StartStep::Open,
        _ => without_data(facts),
    })
}

fn set_aside(Facts { disk, wishes, known }: &Facts) -> Option<StartStep> {
    wishes.pod?;
    Some(match (disk.rejoin, known.others_have_quorum) {
        (reason, _) if disk.is_setting_aside => StartStep::SetAside(reason),
        (None, _) => return None,
        (Some(Rejoin::Damaged), None) => StartStep::AskForQuorum,
        (Some(Rejoin::Damaged), Some(false)) => StartStep::KeepDamaged,
        (reason, _) => StartStep::SetAside(reason),
    })
}

/// After this rule the directory has a member's data, or none.
fn make_readable(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    match disk.data {
        Data::Unusable => Some(StartStep::Refuse(Refusal::Unusable)),
        Data::Unfinished => Some(StartStep::DiscardUnfinished),
        // If the marker stayed and `IDENTITY` were lost later, the data would count as unfinished.
        Data::Old | Data::Member if disk.is_creating => Some(StartStep::FinishCreation),
        Data::Old => Some(StartStep::Migrate),
        Data::None | Data::Member => None,
    }
}

/// The guard is only created beside data, because release c39ef61 refuses an empty directory with
/// an unknown file.
fn guard(Facts { disk, known, .. }: &Facts) -> Option<StartStep> {
    let is_due = disk.data == Data::Member && !disk.has_guard;
    (is_due && !known.has_tried_guard).then_some(StartStep::Guard)
}

fn unfinished_restore(Facts { disk, wishes, .. }: &Facts) -> Option<StartStep> {
    let restores = wishes.follows || wishes.pod.is_some_and(|it| it.restores || it.promotes);
    let step = if restores {
        StartStep::DiscardRestore
    } else {
        StartStep::Refuse(Refusal::UnfinishedRestore)
    };
    (disk.is_restoring && disk.data != Data::Member).then_some(step)
}

/// A recovery is meant for the data that a start finds. It must not apply to the cluster that this
/// start creates or joins, neither now nor at a later start.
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

/// Restored data waits until no other member can have data. Otherwise several restored directories
/// would become several clusters behind one list of endpoints.
fn restored(Facts { disk, wishes, known }: &Facts) -> Option<StartStep> {
    if disk.data != Data::Member || !disk.is_restored {
        return None;
    }
    // Not compared with `forced`, which an earlier rule has already raised.
    if disk.omits_peers && wishes.force == 0 {
        return Some(StartStep::Refuse(Refusal::OmitsPeers));
    }
    let wait = match (wishes.pod, &known.siblings) {
        (None, _) if !wishes.lists_others => None,
        (_, None) => return Some(StartStep::AskSiblings),
        (None, Some((_, others))) => {
            let others = others.iter().filter(|(_, it)| **it != Sibling::Empty);
            let others: Vec<_> = others.map(|(at, _)| *at).collect();
            (!others.is_empty()).then_some(Wait::Silent(others))
        }
        (Some(pod), Some((replicas, others))) => {
            match siblings::next(pod.ordinal, &[], replicas, others) {
                siblings::DiscoveryStep::Join(members) => Some(Wait::WithData(members)),
                siblings::DiscoveryStep::WaitFor(silent) => Some(Wait::Silent(silent)),
                siblings::DiscoveryStep::WaitForReplicas(why) => Some(Wait::Replicas(why)),
                _none_has_data => None,
            }
        }
    };
    Some(wait.map_or(StartStep::NameMembers, StartStep::Wait))
}

/// A forced recovery makes the directory the only member with its id.
fn duplicate(facts: &Facts) -> Option<StartStep> {
    let is_allowed = facts.is_forcing() || facts.known.has_forced;
    (facts.disk.is_duplicate && !is_allowed).then_some(StartStep::Refuse(Refusal::Duplicate))
}

/// Does not apply once the member has data, or may create it.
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

fn without_data(facts: &Facts) -> StartStep {
    let step = match facts.wishes.pod {
        Some(_) if to_promote(facts) == ToPromote::Aside => StartStep::Promote,
        Some(pod) => as_pod(facts, pod),
        None if facts.wishes.lists_others || facts.disk.has_agreed_names => with_listed(facts),
        None => alone(facts),
    };
    match step {
        StartStep::Create(_) | StartStep::Copy if facts.disk.has_snapshot => {
            StartStep::Refuse(Refusal::BesideSnapshot)
        }
        step => step,
    }
}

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

fn with_listed(Facts { disk, wishes, known }: &Facts) -> StartStep {
    let Some(Listed { own, members }) = &known.listed else { return StartStep::AskListed };
    let has_cluster =
        members.iter().filter_map(|(_, response)| response.as_ref()).any(|it| it.cluster_id != 0);
    match bootstrap::next(*own, members) {
        bootstrap::BootstrapStep::Wait(reason) => StartStep::Wait(Wait::Bootstrap(reason)),
        bootstrap::BootstrapStep::Join => StartStep::Join(Vec::new()),
        _ if !has_cluster && disk.has_etcd_data => StartStep::Wait(Wait::BesideEtcd),
        _ if !has_cluster && wishes.only_joins => StartStep::Wait(Wait::OnlyJoins),
        _ if !has_cluster && wishes.follows && *own == 0 && wishes.pod.is_none() => StartStep::Copy,
        _ if !has_cluster && wishes.follows => StartStep::Wait(Wait::Copy),
        bootstrap::BootstrapStep::Agree(list) => StartStep::Agree(list),
        bootstrap::BootstrapStep::Begin(list) => StartStep::Create(list),
    }
}

fn as_pod(facts: &Facts, pod: Pod) -> StartStep {
    use siblings::DiscoveryStep as Next;
    let Some((replicas, others)) = &facts.known.siblings else { return StartStep::AskSiblings };
    let restores = pod.restores || facts.wishes.follows;
    let next = if restores { siblings::next_to_restore } else { siblings::next };
    match next(pod.ordinal, &facts.disk.agreed, replicas, others) {
        Next::Bootstrap(_) | Next::Resume | Next::Restore if facts.disk.is_joining => {
            StartStep::Wait(Wait::KnownCluster)
        }
        Next::Join(members) if facts.disk.is_joining => StartStep::Join(members),
        Next::Join(_) => StartStep::MarkJoining,
        Next::Bootstrap(1) => alone(facts),
        Next::Bootstrap(_) | Next::Resume => with_listed(facts),
        Next::Restore if pod.restores => StartStep::Restore,
        Next::WaitForRestore if pod.restores => StartStep::Wait(Wait::Restore),
        Next::Restore | Next::WaitForRestore if facts.wishes.only_joins => {
            StartStep::Wait(Wait::OnlyJoins)
        }
        Next::Restore => alone(facts),
        Next::WaitForRestore => StartStep::Wait(Wait::Copy),
        Next::WaitFor(silent) => StartStep::Wait(Wait::Silent(silent)),
        Next::WaitForReplicas(why) => StartStep::Wait(Wait::Replicas(why)),
        Next::WaitForCluster => StartStep::Wait(Wait::Cluster),
    }
}

fn fetch_snapshot(facts: &Facts) -> Option<StartStep> {
    let Facts { disk, known, .. } = facts;
    // The last survivor has no other member to ask.
    if disk.data != Data::Member || disk.has_snapshot || facts.is_forcing() || known.has_forced {
        None
    } else if disk.differs {
        Some(StartStep::Replace)
    } else {
        (disk.is_damaged && !known.has_tried_repair).then_some(StartStep::Repair)
    }
}

/// This precedes a forced recovery, because the snapshot has the members that the recovery removes.
fn install(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    (disk.data == Data::Member && disk.has_snapshot).then_some(StartStep::Install)
}

fn force(facts: &Facts) -> Option<StartStep> {
    (facts.is_forcing() && !facts.known.has_forced).then_some(StartStep::Force)
}

/// This follows a forced recovery, because without it the markers still apply.
fn clear_markers(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    (disk.differs || disk.is_damaged || disk.is_duplicate).then_some(StartStep::ClearMarkers)
}

/// This follows the recovery, so that a crash repeats the recovery. It precedes serving, so that no
/// later start repeats it.
fn record(Facts { disk, wishes, known }: &Facts) -> Option<StartStep> {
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

/// This rule is the last, so that data which differs or is incomplete is never promoted. The new
/// cluster has another id, so the setting works once.
fn begin_promotion(facts: &Facts) -> Option<StartStep> {
    let is_due = facts.disk.has_served() && to_promote(facts) == ToPromote::InUse;
    is_due.then_some(StartStep::BeginPromotion)
}

fn to_promote(Facts { disk, wishes, .. }: &Facts) -> ToPromote {
    let promotes = matches!(wishes.pod, Some(Pod { ordinal: 0, promotes: true, .. }));
    if promotes { disk.to_promote } else { ToPromote::Nowhere }
}
